"""The names of default run folders: by its name a command finds the run that it stored."""

import dataclasses
import json

import pytest

from decentralized.training.storage.resolve import resolve_config
from decentralized.training.storage.run_folder import name_run
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse, read_flags

NAMES = {
    "": "digits_cnn_ring8_dirichlet0.8_seed0",
    "--lr 0.1 --batch_size 16 --epochs 3 --wd 0 --max_train 300":
        "digits_cnn_ring8_dirichlet0.8_max_train300_epochs3_batch_size16_lr0.1_wd0_seed0",
    "--seed 3 --num_workers 4 --mode exponential --alpha 0.1 --local_steps 2":
        "digits_cnn_exponential4_dirichlet0.1_local_steps2_seed3",
    "--protocol fedavg --fraction_fit 0.5 --local_epochs 2 --no-dirichlet":
        "digits_cnn_fedavg8_iid_fraction_fit0.5_local_epochs2_seed0",
    "--eval_every 5 --dtype float64 --dp_noise 1.0 --val_fraction 0.2":
        "digits_cnn_ring8_dirichlet0.8_val_fraction0.2_dp_noise1_dtypefloat64_eval_every5_seed0",
    "--final_average --absent_workers 0.1 --init per_worker":
        "digits_cnn_ring8_dirichlet0.8_initper_worker_final_averageTrue_absent_workers0.1_seed0",
    "--finetune 1 --step_ms 5 --worker_weights equal":
        "digits_cnn_ring8_dirichlet0.8_step_ms5_finetune1_worker_weightsequal_seed0",
    "--partition shards --shards_per_worker 3 --model mlp --threads 1 --quiet": "digits_mlp_ring8_shards3_seed0",
    "--recipe skewed":
        "digits_cnn_qg-base8_dirichlet0.8_qg_momentum0.7_batch_size16_lr0.2_seed0",
    "--protocol ridge --model resnet18 --image_size 32":
        "digits_resnet18_ridge-base8_dirichlet0.8_image_size32_pretrainedTrue_trainablehead_epochs1_seed0",
    "--milestones 10 20 --scheduler multistep --gamma 0.5":
        "digits_cnn_ring8_dirichlet0.8_schedulermultistep_gamma0.5_milestones10-20_seed0",
    "--lr 0.1 --batch_size 16 --epochs 3 --wd 0 --max_train 300"
    " --patience 2 --min_delta 0.01 --warmup_step 4 --flip_labels 0.1": "digits_cnn_ring8_dirichlet0.8_322359be_seed0",
}  # fmt: skip
ORDER = """
    dataset_name dataset_path image_size image_fit history horizon target_column sites date_order decimal_mark
    find_missing sound_seconds sample_rate tokenizer vocabulary context text_column label_column owner_column
    node_datasize download val_fraction max_train augment flip_labels worker_flips bad_data drop_samples keep_samples
    dirichlet nonIID partition alpha min_shard self_balancing sizes shards_per_worker model layers heads width
    pretrained weights trainable lora_rank smooth_layers init mode topology_file neighbors base_neighbors torus branches
    num_workers local_steps final_average absent_workers lost_messages aggregation byzantine on_bad_worker recipe order
    qg_momentum compression compression_share compression_bits consensus_step outer_lr outer_momentum prox server_lr
    fraction_fit local_epochs worker_weights server_weights server_momentum keep_momentum async_alpha staleness_exponent
    buffer_size chain_order policy speed_spread step_ms latency_ms bandwidth_mbps finetune finetune_head epochs
    batch_size lr optimizer momentum beta2 eps class_weights wd scheduler gamma warmup_step milestones restarts
    max_rounds patience min_delta dp_noise dp_clip dp_delta device amp tf32 dtype seed seeds deterministic threads
    engine channels_last batch_parts stages microbatches schedule split_labels split_at protocol results_dir
    run_name config resume overwrite checkpoint_every eval_every plots compare_alone log ledger ledger_keys
    ledger_every ledger_states quiet
""".split()


@pytest.mark.parametrize("flags", NAMES)
def test_a_command_names_its_folder_as_it_did(flags):
    assert name_run(parse(Config, flags.split(), "")) == NAMES[flags]


@pytest.mark.parametrize(("flags", "name", "stored"), [
    ("", NAMES[""], {"worker_weights": "equal"}),
    ("--worker_weights equal", NAMES[""], {"worker_weights": "equal"}),
    ("--worker_weights samples", NAMES[""].replace("seed", "worker_weightssamples_seed"), {}),
    ("--mode all --recipe skewed", "digits_cnn_qg-all8_dirichlet0.8_qg_momentum0.7_worker_weightssamples_batch_size16_"
     "lr0.2_seed0", {"logit_adjustment": 0.0}),
])  # fmt: skip
def test_a_command_continues_the_run_that_it_began_with_older_defaults(flags, name, stored, tmp_path):
    words = [*flags.split(), "--resume", "--results_dir", str(tmp_path)]
    config = parse(Config, words, "")
    record = {"format": 19, "config": config.to_json() | stored, "execution": {}, "identity": {}}
    (tmp_path / name / "stage1").mkdir(parents=True)
    (tmp_path / name / "stage1/config.json").write_text(json.dumps(record))
    assert resolve_config(config, read_flags(Config, words, "")) == dataclasses.replace(config, run_name=name, **stored)


def test_the_last_round_of_a_table_is_another_run_than_its_best_one():
    last = parse(Config, "--dataset_name table --epochs 100".split(), "")
    assert name_run(last) != name_run(dataclasses.replace(last, keep_best=True))


def test_flags_keep_their_order():
    """It is the order of the parts of a name, and of the positional arguments of Config."""
    assert [field.name for field in dataclasses.fields(Config)][: len(ORDER)] == ORDER
