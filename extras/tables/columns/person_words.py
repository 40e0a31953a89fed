"""Tell from a column's header, or from the spelling of its cells, whether it names persons.

The lists hold common words of widespread languages, without accents. Persons under another header, and with rare
names, need --group_column.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Sequence

from decentralized.extras.tables.columns.cell_counts import FEW
from decentralized.extras.tables.columns.guesses import (
    FEWEST_PERSONS,
    are_small_numbers,
    counts_persons,
    names_person,
    split_words,
)


def fold_text(text: str) -> str:
    """Return a text in lower case and without accents."""
    if text.isascii():
        return text.lower()
    letters = unicodedata.normalize("NFKD", text.casefold())
    return unicodedata.normalize("NFC", "".join(letter for letter in letters if not unicodedata.combining(letter)))


def match_any(words: str) -> str:
    """Return a pattern for any of these words."""
    return f"(?:{'|'.join(fold_text(words).split())})"


# ---- headers, which are compared without their spaces ------------------------------------------------------------

PERSON = match_any(
    "patient patiente paciente paziente pacjenta? pacient hasta potilas person personne persona pessoa persoon osoba "
    "participant participante partecipante teilnehmer deelnemer proband respondent speaker donor player athlete "
    "versicherter? пациента? 患者 病人 환자 مريض المريض"
)
# Alone, these may also head ordinary categories, such as school subjects or types of customers.
MAYBE_PERSON = match_any(
    "subject subj sujet sujeto customer client cliente kunde klant klienta? user utilisateur usuario utente nutzer "
    "benutzer member mitglied employee employe empleado mitarbeiter student etudiant estudiante alumno schuler pupil "
    "child mother father resident applicant borrower passenger guest animal клиента? 客户 用户 顧客 고객"
)
STAFF = match_any(
    "doctor physician surgeon nurse therapist teacher arzt arztin medecin medico arts lekarz врача? 医生 医師 의사"
)
NAME = match_any("name nom nombre nome naam navn namn nimi nazwa jmeno isim ad adı имя 名字 名前 이름 اسم الاسم")
NUMBER = match_any("id no nr nbr num number nummer numero n code codigo codice key # номер код 编号 号 番号 번호 رقم")
OF = match_any("of de del du di do da des der van")
OWN_NAME = match_any(
    "(?:first|last|full|given|family|middle|maiden|nick|sur|fore|vor|nach|zu|familien|geburts|voller|f|l)name prenom "
    "nomdefamille nomcomplet apellidos? nombrecompleto cognome sobrenome nomecompleto voornaam achternaam imie "
    "nazwisko prijmeni fornamn efternamn fornavn etternavn efternavn etunimi sukunimi soyadı? фамилия фио отчество "
    "姓名 氏名 성명"
)
CONTACT = match_any(
    "(?:tele|cell|mobile|home|work)?phone tel telefono? telefone telefoon mobile handy телефон 电话 電話 전화 "
    "(?:home|street|postal)?address adresse anschrift direccion indirizzo endereco adres адрес 地址 住所 주소 "
    "mrn medicalrecord nhs ssn socialsecurity passport iban dni cpf pesel bsn pid usubjid"
)
ANYBODY = f"(?:{PERSON}|{MAYBE_PERSON}|{STAFF})(?:en|n|s)?"
NAMED = f"(?:{ANYBODY}|owner|holder|contact|author|driver|buyer|emp|cust)"
NAME_HEADER = re.compile(rf".*{OWN_NAME}(?<!fname)(?<!lname)\d?|{OWN_NAME}.*|.*{NAMED}{NAME}|{NAME}{OF}?{NAMED}")
ID = match_any("id uuid guid identifier")
# Clinical studies number their participants under such headers.
ID_HEADER = re.compile(rf"(?:study|record|screening|enroll?ment|randomi[sz]ation|anon|unique)?{ID}")
PSEUDONYM = match_any("ref reference hash token barcode pseudonym")
BEFORE_ID = match_any("individual author reviewer driver visitor buyer")  # alone, these head categories too
NUMBER_HEADER = re.compile(
    rf"{ANYBODY}(?<!en)(?<!s){NUMBER}+|{ANYBODY}(?:nr|nummer)|{NUMBER}(?!of){OF}?{ANYBODY}(?<!s)"
    rf"|.*(?:{ANYBODY}|{BEFORE_ID})(?:study|unique|anon)?{ID}(?:hash|\d)?|{ID}of{ANYBODY}|{ANYBODY}{PSEUDONYM}"
    rf"|(?:pt|pat|emp|cust|cli|stud|usr|mbr)(?:{ID}|no|nr|num)"
)
COUNT_HEADER = re.compile(rf"(?:n|no|nr|nbr|num|number|#){ANYBODY}|{ANYBODY}n")
CONTACT_HEADER = re.compile(rf"(?:{ANYBODY}|{NUMBER}{OF}?)?{CONTACT}{NUMBER}?|.*(?:mrn|ssn)")
ABOVE_NUMBERS = re.compile(
    "|".join([PERSON, MAYBE_PERSON, ID_HEADER.pattern, CONTACT_HEADER.pattern, NUMBER_HEADER.pattern])
)
AGE_HEADER = re.compile(
    match_any("age alter edad eta idade leeftijd wiek возраст 年龄 年齢 나이 dob .*birth(?:date|day|year)? geburts.*")
)
DIGIT = re.compile(r"\d")
# These things are often named after persons, or have capitals or codes as persons do.
ORDINARY_WORDS = frozenset(
    fold_text(
        "type typ tipo category kategorie categorie categoria class group status level city town village stadt ort "
        "wohnort ville ciudad citta cidade country land pays pais state province county region district neighborhood "
        "neighbourhood location zip zipcode postal postcode plz site center centre hospital clinic klinik krankenhaus "
        "hopital ward station department school schule store shop branch filiale company firma brand marke "
        "manufacturer make model modell product produkt produit producto item artikel drug medication medikament "
        "treatment diagnosis diagnose diagnostic disease icd icd9 icd10 procedure job occupation species breed variety "
        "team airport month sku ean gtin upc isbn"
    ).split()
)


def join_header(name: str) -> str:
    """Return a header as the patterns take it."""
    return fold_text("".join(split_words(name)))


def is_ordinary_header(name: str) -> bool:
    """Return whether a header is such as city, product_id or admission type."""
    return not ORDINARY_WORDS.isdisjoint(map(fold_text, split_words(name)))


def is_staff_header(name: str) -> bool:
    """Return whether a header is such as doctor: a person, but not the one whom a row is about."""
    return re.search(STAFF, join_header(name)) is not None


def is_name_header(name: str) -> bool:
    """Return whether a header is only a word for name."""
    return re.fullmatch(NAME, join_header(name)) is not None


def is_id_header(name: str) -> bool:
    """Return whether a header is such as id or study_id. One such as machine_id says that it numbers things."""
    return ID_HEADER.fullmatch(join_header(name)) is not None


def is_age_header(name: str) -> bool:
    """Return whether a header is that of an age or a date of birth."""
    return AGE_HEADER.fullmatch(join_header(name)) is not None


def may_be_personal_header(name: str) -> bool:
    """Return whether numbers under this header may be persons."""
    return ABOVE_NUMBERS.fullmatch(join_header(name)) is not None


def is_headed_as_person(name: str, cells: Sequence[str], is_text: bool) -> bool:
    """Return whether a header says that these distinct cells are persons."""
    header = join_header(name)
    if is_text and NAME_HEADER.fullmatch(header):
        return True
    if len(cells) <= FEWEST_PERSONS:  # so few values say whether somebody is a patient, or has a telephone
        return False
    if counts_persons(name, cells) or (COUNT_HEADER.fullmatch(header) and are_small_numbers(cells)):
        return False
    if re.fullmatch(MAYBE_PERSON, header):
        return are_mostly(DIGIT.search, cells) or len(cells) > FEW
    if CONTACT_HEADER.fullmatch(header):
        return are_mostly(DIGIT.search, cells) and (is_text or are_mostly(re.compile(r"\d{4}").search, cells))
    if re.fullmatch(STAFF, header):
        return is_text
    is_numbered = names_person(name) and are_mostly(DIGIT.search, cells)
    return bool(is_numbered or re.fullmatch(PERSON, header) or NUMBER_HEADER.fullmatch(header))


# ---- cells -------------------------------------------------------------------------------------------------------

EMAIL = re.compile(r"[^@\s]@[^@\s]+\.[^\W\d]{2}")
PHONE = re.compile(r"(?:\+|\(?0|\(\d{3}\))(?:[ ()/-]*\d){7,14}|\d{3}[-. ]\d{2,3}[-. ]\d{4}|0\d(?:\.\d\d){4}")
NUMBERED_PERSON = re.compile(rf"(?:{PERSON}|{MAYBE_PERSON}|pat)[ _#-]*\d+")
TITLED = re.compile(r"\b(?:mr|mrs|ms|miss|dr|prof|herr|frau|mme|sra?)\.? [^\W\d]{2}")
EAST_ASIAN_NAME = re.compile(
    r"[王李张張刘劉陈陳杨楊黄黃赵趙吴吳周徐孙孫马朱胡郭何林罗郑梁谢宋唐][一-鿿]{1,2}|[김이박최정강조윤장임][가-힣]{2}"
    r"|(?:佐藤|鈴木|高橋|田中|伊藤|渡辺|山本|中村|小林|加藤|吉田|山田)\s?\w{0,3}"
)
CODE = re.compile(r"[^\W\d]{1,4}[_-]?\d{2,}|[0-9a-f-]{8,}")
PLACE_WORDS = frozenset("st saint sankt san santa sao fort port lake mount hospital clinic school street".split())
COMMON_NAMES = frozenset(
    fold_text(
        # given names
        "aaron adam adrian agnieszka ahmad ahmed aisha alan albert alberto alejandro alessandro alex alexander "
        "alexandra ali alice amanda amir amit amy ana anders andre andrea andreas andrew andrzej angela anil anja ann "
        "anna anne anthony antoine anton antonio arjun ashley ayse barbara ben benjamin bernd betty bob brian bruno "
        "camille carl carlos carmen carol catherine charles chiara chloe chris christian christina christine "
        "christopher claire clara claudia daniel david deborah diana diego dieter dmitri donald donna edward elena "
        "elisabeth elizabeth emily emma emre eric erik eva fatima fatma felix fernando francesca francesco francisco "
        "francois frank franz gabriel gary george giovanni giulia giuseppe greta hannah hans haruto hassan heike "
        "helen helga henry hiroshi hugo ibrahim ida igor ingrid irina isabel isabelle ivan jack jacob jacques james "
        "jan jana jane jason javier jean jeffrey jennifer jens jessica joao johan johann johannes john jonas jonathan "
        "jorge jose josef joseph joshua juan julia julie jurgen karen karin karl katarzyna katharina kenji kevin "
        "klaus krzysztof lars laura lea lena leon linda lisa louis luca lucas lucia lucy luis lukas manuel marc marco "
        "marek margaret maria marie mario mark markus marta martin mary matteo matthew max mehmet melissa mia michael "
        "michel michelle miguel mohamed mohammed monika muhammad mustafa nancy natalia nathalie nicolas nicole nina "
        "noah olga oliver olivia omar oscar pablo paolo patricia patrick paul paula pavel pedro peter petra philippe "
        "pierre piotr priya rachel rafael rahul raj rebecca richard robert roberto ruth ryan sabine samuel sandra "
        "sara sarah sergei simon sofia sophia sophie stefan stephanie stephen steven sunil susan susanne sven takashi "
        "thomas tim timothy tom tomasz ursula uwe vladimir walter william wolfgang yuki yusuf zeynep александр "
        "алексей анна андрей дмитрий елена иван ирина мария михаил наталья ольга сергей татьяна محمد أحمد علي فاطمة "
        "abdul abdullah abebe adebayo amadou amara amina aminata ananya aziz budi chidi chinedu deepak dewi emeka "
        "fatou femi hamza hussein imran ismail kamal karim khadija khalid kofi kwame lakshmi layla mamadou mariam minh "
        "moussa musa ngozi ousmane pooja rajesh ravi reza sanjay sipho siti suresh tariq thabo vijay wei zainab "
        # surnames
        "abubakar adeyemi banda begum bui cruz diallo diop dlamini eze hossain kamau kaur keita mensah "
        "moyo mwangi ndiaye ndlovu nkosi okafor osei otieno pham phiri rahman rao reddy reyes santos shah traore "
        "anderson bauer becker bernard bianchi chen clark davis dubois durand dupont fernandez ferrari fischer garcia "
        "gomez gonzalez gruber gupta hansen harris hernandez hoffmann huang huber ivanov jansen jensen johansson "
        "johnson jones khan kim koch kowalski kumar lee lewis li liu lopez martinez meier meyer miller moore moreau "
        "muller mueller nguyen nielsen novak nowak oliveira patel pereira perez petrov richter robinson rodriguez "
        "rossi russo sanchez sato schmidt schneider schulz sharma silva singh smith suzuki tanaka taylor thompson "
        "tran wagner walker wang weber williams wilson wu yang yılmaz zhang zhao иванов иванова петров петрова "
        "смирнов "
    ).split()
)


def are_mostly(test: Callable[[str], object], cells: Sequence[str], share: float = 0.5) -> bool:
    """Return whether more than this share of the cells pass a test."""
    return sum(map(bool, map(test, cells))) > share * len(cells)


def is_spelled_as_person(name: str, cells: Sequence[str]) -> bool:
    """Return whether distinct cells are e-mail addresses, phone numbers, or names such as Anna Adler and patient 7."""
    if not cells:
        return False
    if are_mostly(EMAIL.search, cells, share=0.25):
        return True
    if is_ordinary_header(name):  # brands and hospitals are named after persons, and products have long numbers
        return False
    texts = [fold_text(cell) for cell in cells]
    if are_mostly(PHONE.fullmatch, texts) or are_mostly(TITLED.search, texts):
        return True
    if len(cells) <= FEWEST_PERSONS:  # a few words may be names by chance
        return are_mostly(lambda cell: is_shaped_like_name(cell) and has_common_name(fold_text(cell)), cells)
    if are_mostly(NUMBERED_PERSON.fullmatch, texts) or are_mostly(EAST_ASIAN_NAME.fullmatch, texts):
        return True
    if is_name_header(name) and are_shaped_like_names(cells):
        # A tenth must be common names, but not only one Bloody Mary.
        return sum(map(has_common_name, texts)) > max(1, len(texts) / 10)
    return are_mostly(has_common_name, texts, share=0.25)


def has_common_name(text: str) -> bool:
    """Return whether a folded text of a few words has a common given name or surname, and is no place."""
    words = re.findall(r"[^\W\d_]+", text)
    return len(words) <= 4 and not COMMON_NAMES.isdisjoint(words) and PLACE_WORDS.isdisjoint(words)


def is_shaped_like_name(cell: str) -> bool:
    """Return whether a cell has two to four words without digits, of which the first and the last are capitalized."""
    words = cell.replace(",", " ").split()
    has_digits = any(map(str.isdigit, cell))
    return 2 <= len(words) <= 4 and words[0][0].isupper() and words[-1][0].isupper() and not has_digits


def are_shaped_like_names(cells: Sequence[str]) -> bool:
    """Return whether nearly all distinct cells have the form of full names."""
    return are_mostly(is_shaped_like_name, cells, share=0.8)


def may_be_persons(name: str, cells: Sequence[str]) -> bool:
    """Return whether categories leave it open if they are persons: they are called a name or an id, or have the form
    of full names or of codes such as P017."""
    if is_name_header(name):
        return True
    if is_ordinary_header(name) or len(cells) <= FEWEST_PERSONS:
        return False
    is_called_id = not {"id", "name"}.isdisjoint(split_words(name))
    has_codes = len(cells) > FEW and are_mostly(CODE.fullmatch, cells, share=0.8)
    return is_called_id or has_codes or are_shaped_like_names(cells)
