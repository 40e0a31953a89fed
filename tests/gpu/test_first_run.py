"""Nothing that is only an optimization stops a run on a GPU. Each failure is injected on the stand-in accelerator."""

import contextlib
import gc
import io
import re
import threading
import weakref
from unittest import mock

import pytest
import torch
from safetensors.torch import load_file

from decentralized import main, main_pruned
from decentralized.attribution.method import score_samples
from decentralized.training.setup.memory_check import estimate_training
from decentralized.training.storage import checkpoint
from decentralized.training.trainer import Trainer
from decentralized.utils.errors import UsageError
from decentralized.workers.derivatives import AdjointGraph
from decentralized.workers.engines.step_graph import StepGraph
from decentralized.workers.worker_vision import Fleet
from tests.command import Killed, load
from tests.gpu.device_runs import a_job
from tests.gpu.stand_in import stand_in
from tests.own_process import in_own_process
from tests.runs import recorded

pytestmark = pytest.mark.slow

FLAGS = "--model mlp --num_workers 4 --max_train 240 --batch_size 16 --epochs 1 --lr 0.0625 --scheduler constant"
NO_MEMORY = "CUDA out of memory"


def call(script, folder, flags="", settings=FLAGS):
    """Run a script, and return its exit code and what it said."""
    words = f"{settings} --results_dir {folder.parent} --run_name {folder.name} --no-plots --quiet {flags}"
    with contextlib.redirect_stderr(io.StringIO()) as said:
        return script.main(words), said.getvalue()


def read_execution(folder):
    execution = load(folder / "stage1" / "config.json")["execution"]
    return execution["device"].removesuffix(":0"), execution["engine"]


def assert_same_model(*folders, tolerance=0.0):
    models = [load_file(folder / "stage1" / "model.safetensors") for folder in folders]
    torch.testing.assert_close(*models, rtol=0, atol=tolerance)


def inject(failure):
    """Let graphs fail in the check of three workers, or, if late, in the run's second step."""
    step_row = StepGraph._step_row

    def fail(graph, fleet, row):
        step_row(graph, fleet, row)
        if row != 2 or ("late" in failure and not (fleet.num_rows == 4 and graph._recorded)):
            return
        if failure == "mismatch":
            step_row(graph, fleet, row)
        elif "memory" in failure:
            raise torch.OutOfMemoryError(NO_MEMORY)
        else:
            graph._losses_R[0].item()  # which no capture allows

    return mock.patch.object(StepGraph, "_step_row", fail)


@pytest.mark.ci_every(2)
@pytest.mark.parametrize("failure", ["mismatch", "capture", "late capture", "late memory"])
@in_own_process
def test_auto_falls_back_and_graph_stops(failure, tmp_path):
    with stand_in(), inject(failure):
        assert call(main, tmp_path / "loop", "--engine loop")[0] == 0
        assert call(main, tmp_path / "graph", "--engine graph")[0] == 2
        code, said = call(main, tmp_path / "auto")
    assert code == 0 and "engine" not in said
    assert read_execution(tmp_path / "auto") == ("cuda", "loop")
    assert_same_model(tmp_path / "auto", tmp_path / "loop")
    assert gc.isenabled()


@in_own_process
def test_a_graph_that_will_not_fit_is_not_recorded(tmp_path):
    with stand_in():
        needs = estimate_training(a_job("cuda", model="mlp", engine="loop"))
        with mock.patch("torch.cuda.mem_get_info", return_value=(4 * needs.most + needs.passes[1], 1 << 34)):
            code, said = call(main, tmp_path, "--batches equal")
    assert code == 0 and "may need" not in said
    assert read_execution(tmp_path) == ("cuda", "loop")


@in_own_process
def test_graphs_are_checked_with_exact_kernels_and_captured_without_the_collector():
    step_row, seen = StepGraph._step_row, set()

    def look(graph, fleet, row):
        seen.add((torch.backends.cudnn.deterministic, torch.backends.cudnn.allow_tf32, gc.isenabled()))
        step_row(graph, fleet, row)

    with stand_in(), mock.patch.object(StepGraph, "_step_row", look):
        a_job("cuda", model="mlp", engine="auto")
    assert seen == {(True, False, False)}
    assert torch.backends.cudnn.deterministic and torch.backends.cudnn.allow_tf32


@in_own_process
def test_a_wrong_graph_of_derivatives_gives_way_to_the_loop():
    compute_row = AdjointGraph._row

    def spoil(graph, row):
        compute_row(graph, row)
        if torch.cuda.is_current_stream_capturing():
            graph._back_ND[row].mul_(2)

    def score(engine):
        return score_samples("cascade", recorded(a_job("cuda", model="mlp_smooth", engine=engine)))

    with stand_in(), mock.patch.object(AdjointGraph, "_row", spoil):
        torch.testing.assert_close(score("auto"), score("loop"))
        with pytest.raises(UsageError, match="use --engine loop"):
            score("graph")


@in_own_process
def test_batches_are_halved_until_they_fit():
    with stand_in():
        job = a_job("cuda", model="mlp_smooth", engine="loop")
        plain = type(job.samples).plain

        def fetch_few(samples, ids):
            if ids.numel() > 40:
                raise torch.OutOfMemoryError(NO_MEMORY)
            return plain(samples, ids)

        def compute():
            loss_N = job.make_fleet().evaluate(job.samples, job.val_ids)["loss"].cpu()
            return loss_N, score_samples("delete", recorded(job))

        expected = compute()
        with mock.patch.object(type(job.samples), "plain", fetch_few):
            torch.testing.assert_close(compute(), expected, rtol=1e-4, atol=1e-7)


def kill_on_gpu(folder, flags=""):
    with stand_in(), pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
        patch.setattr(Trainer, "_keep_state_before", raise_in_third_round)
        call(main, folder, f"--checkpoint_every 2 {flags}")


def raise_in_third_round(trainer):
    if trainer.done == 3:
        raise Killed


@in_own_process
def test_a_run_from_a_gpu_is_scored_pruned_and_resumed_on_a_cpu(tmp_path):
    whole, killed = tmp_path / "whole", tmp_path / "killed"
    with stand_in():
        assert call(main, whole, "--device cuda --engine graph")[0] == 0
    code, said = call(main_pruned, whole, f"--stage1_dir {whole} --device cpu --pruning_algorithm dice", settings="")
    assert code == 0 and said.count("the last bits") == 1 and "replay differs" not in said
    assert read_execution(whole) == ("cuda", "graph")

    kill_on_gpu(killed)
    assert call(main, killed, "--resume --engine graph")[0] == 2
    code, said = call(main, killed, "--resume --engine loop")
    assert code == 0 and "now uses cpu" in said
    assert read_execution(killed) == ("cpu", "loop")
    assert_same_model(whole, killed, tolerance=1e-5)


@in_own_process
def test_a_signed_run_keeps_its_execution(tmp_path):
    pytest.importorskip("securesystemslib")
    from decentralized.ledger.__main__ import main as ledger

    assert ledger(["keys", "--workers", "4", "--out", tmp_path / "keys"]) == 0
    signed = f"--ledger {tmp_path / 'ledger'} --ledger_keys {tmp_path / 'keys'}"
    kill_on_gpu(tmp_path / "run", signed)
    with stand_in():
        for flag in ("--device cpu", "--engine graph"):
            code, said = call(main, tmp_path / "run", f"--resume {signed} {flag}")
            assert code == 2 and "signs its device and its engine" in said and "--engine loop" in said
        assert call(main, tmp_path / "run", f"--resume {signed}")[0] == 0


@in_own_process
def test_the_memory_of_the_whole_command_is_checked_first(tmp_path):
    def prune(matrices, flags):
        with mock.patch("torch.cuda.mem_get_info", return_value=(matrices * 4 * 4 * 4900, 1 << 34)):
            return call(main_pruned, tmp_path, f"--engine loop --no-control {flags}")

    with stand_in():
        code, said = prune(5, "--pruning_algorithm dice")
        assert code == 2 and re.search("need at least .* to score by dice.*--pruning_algorithm if needs less", said)
        code, said = prune(5, "--pruning_algorithm if --model_B cnn")
        assert code == 2 and "workers with cnn need" in said
        assert not (tmp_path / "stage1").exists()
        code, said = prune(8, "--pruning_algorithm dice")
        assert code == 0 and said.count("may need up to") == 1


@pytest.mark.parametrize("method", ["delete", "cascade"])
@in_own_process
def test_a_replay_that_drifts_is_refused(method, tmp_path):
    step = Fleet.step
    with stand_in():
        assert call(main, tmp_path, "--patience 9")[0] == 0  # which keeps only its last state
        with mock.patch.object(Fleet, "step", lambda fleet, steps, lr, *more: step(fleet, steps, 1.1 * lr, *more)):
            code, said = call(main_pruned, tmp_path, f"--patience 9 --stage 1 --pruning_algorithm {method}")
    assert code == 2 and said.count("the replay differs from the stored run") == 1
    assert not list(tmp_path.rglob("*.zarr"))


@in_own_process
def test_a_released_run_frees_its_workers_at_once():
    with stand_in():
        run = recorded(a_job("cuda", model="mlp_smooth", engine="graph"))
        scores_n = score_samples("cascade", run)
        fleet = weakref.ref(run.fleet)
        gc.disable()
        run.release()
        assert fleet() is None
        assert torch.equal(score_samples("cascade", run), scores_n)


@in_own_process
def test_a_gpu_trains_on_while_a_checkpoint_is_written(tmp_path):
    write, has_trained_on, saved = checkpoint.write_tensor_file, threading.Event(), []

    def write_late(*arguments):
        assert has_trained_on.wait(60)
        write(*arguments)

    def look(trainer):
        if trainer.done == 3:
            saved.append(trainer._saved)
            has_trained_on.set()
            raise Killed

    with stand_in():
        flags = "--checkpoint_every 2 --eval_every 1"
        assert call(main, tmp_path / "whole", flags)[0] == 0
        slow_disk = mock.patch.object(checkpoint, "write_tensor_file", write_late)
        no_models = mock.patch.object(Trainer, "_keep_model")
        with slow_disk, no_models, mock.patch.object(Trainer, "_keep_state_before", look), pytest.raises(Killed):
            call(main, tmp_path / "run", flags)
        assert saved == [0]
        assert checkpoint.latest(tmp_path / "run" / "stage1" / "checkpoints").round == 2
        assert call(main, tmp_path / "run", f"{flags} --resume")[0] == 0
    assert_same_model(tmp_path / "run", tmp_path / "whole")


@in_own_process
def test_a_run_resumes_to_the_same_bits_whichever_write_was_its_last(tmp_path):
    """The disk takes nothing from some write on, as after a kill, while the training is rounds ahead."""
    write = checkpoint.write_tensor_file

    def write_until_full(*arguments):
        if next(room, None) is None:
            raise OSError(28, "No space left on device")
        write(*arguments)

    flags = "--stage 1 --checkpoint_every 2 --eval_every 1 --engine loop --resume"
    with stand_in():
        assert call(main_pruned, tmp_path / "whole", flags)[0] == 0
        for writes in (1, 3, 5):
            room, folder = iter(range(writes)), tmp_path / str(writes)
            with mock.patch.object(checkpoint, "write_tensor_file", write_until_full):
                code, said = call(main_pruned, folder, flags)
            assert code == 2 and "Free some disk space" in said and not (folder / "stage1" / "summary.json").exists()
            assert call(main_pruned, folder, flags)[0] == 0
            assert_same_model(folder, tmp_path / "whole")
            assert len((folder / "stage1" / "metrics.jsonl").read_text().splitlines()) == 5


@pytest.mark.parametrize("flags, has_states", [
    ("--pruning_algorithm if --no-control", False), ("--stage 1 --methods if", False), ("--stage 1", True),
    ("--stage 1 --pruning_algorithm if dice", True),
])  # fmt: skip
def test_states_are_kept_only_for_methods_that_replay(flags, has_states, tmp_path):
    assert call(main_pruned, tmp_path, flags)[0] == 0
    assert any(tmp_path.rglob("trajectory")) == has_states
    assert any(tmp_path.rglob("models/*"))


def test_apples_gpus_get_a_true_answer(tmp_path):
    code, said = call(main, tmp_path, "--device mps")
    assert code == 2 and "not supported" in said and "--device cpu" in said
