"""The rules of a format as one object."""

import json

from decentralized.data.core.arrays import ReadOptions
from decentralized.training.core.prepared_job import Execution
from decentralized.utils.stored.formats import FORMAT, Rules, Since

NAMES = [name for name, rule in vars(Rules).items() if isinstance(rule, Since)]


def test_a_rule_holds_from_its_format_on():
    assert [Rules(number).has_plain_quotes for number in (1, 4, 5, FORMAT)] == [False, False, True, True]
    assert Rules.before("has_plain_quotes") == 4
    assert all(getattr(Rules(FORMAT), name) and not getattr(Rules(1), name) for name in NAMES)


def test_programs_pass_numbers_and_records_hold_numbers():
    execution = Execution("cpu", "loop", 1, False, rules=4)
    assert execution.rules.has_held_out_texts and not ReadOptions(rules=3).rules.has_held_out_texts
    assert type(execution.to_json()["rules"]) is int and json.dumps(execution.rules) == f"{execution.rules}" == "4"
