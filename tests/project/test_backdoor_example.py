"""examples/backdoor.py names the attacker by the sums of an explanation, and removes the backdoor."""

import re
import runpy

import pytest

from tests import ROOT


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
def test_one_prediction_leads_to_the_attacker_and_its_samples(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    example = runpy.run_path(str(ROOT / "examples" / "backdoor.py"), run_name="__main__")
    printed = capsys.readouterr().out
    assert f"worker {example['ATTACKER']} has the lowest sum" in printed
    before, after = map(int, re.findall(r"succeeds on (\d+)%", printed))
    assert before > 80 and after < 20
