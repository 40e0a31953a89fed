"""The flag that a user means who types the word of another tool, or misspells one.

The words are those of Flower, FedML, FedLab, PFLlib, NIID-Bench, Hugging Face's Trainer, Lightning, timm, Opacus and
PyTorch's examples, and what people say.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from decentralized.utils.errors import nearest

ALIKE = 0.6  # a misspelling and the flag that is suggested for it, where 1 is equal
NEARLY_EQUAL = 0.8  # a misspelling and a word of another tool

HINTS = {  # what to type instead, and what it means where that is not what the words say
    # the algorithm and the graph
    "--mode": "graph graph_type topology topology_type network_topology communication_graph mixing_matrix",
    "--protocol": "algorithm algo alg algorithm_name strategy federated_optimizer fl_algorithm method aggregator",
    "--num_workers": "agents clients nodes peers users parties participants devices_count workers n_agents n_clients "
    "n_nodes n_parties n_workers num_agents num_clients num_nodes num_parties num_participants num_partitions "
    "num_peers num_users client_num client_num_in_total total_clients total_client world_size",
    "--fraction_fit (the share of the workers that take part in a round)": "participation participation_rate "
    "client_fraction fraction frac join_ratio sample_ratio sample_fraction sampling_rate",
    "--fraction_fit (the share of the workers that take part in a round, not their number)": "client_num_per_round "
    "clients_per_round num_clients_per_round num_sampled_clients min_fit_clients",
    "--local_epochs": "local_ep client_epochs epochs_per_round",
    "--local_steps": "local_updates local_iterations local_iters communication_interval communication_period",
    "--prox": "mu proximal_mu fedprox_mu",
    "--consensus_step": "gossip_step consensus_lr",
    # the length of a run
    "--epochs": "num_epochs n_epochs max_epochs num_train_epochs train_epochs",
    "--epochs (passes over the data) or --max_rounds (stop after N rounds)": "rounds num_rounds n_rounds total_rounds "
    "global_rounds comm_round comm_rounds communication_rounds num_server_rounds server_rounds",
    "--max_rounds (rounds, of --local_steps steps each)": "steps num_steps max_steps iterations num_iterations",
    "--patience": "early_stopping early_stopping_patience",
    # the data
    "--dataset_name (a data set by its name) or --dataset_path (your own files)": "dataset data data_set task_name",
    "--dataset_path": "data_dir data_path data_folder data_root datadir dataset_dir data_cache_dir root train_file "
    "train_dir",
    "--max_train": "max_train_samples num_samples max_samples",
    "--val_fraction": "val_split val_ratio validation_split validation_fraction val_size",
    "--image_size": "img_size input_size resolution",
    "--context": "max_seq_length max_length seq_len sequence_length block_size",
    "--augment": "augmentation data_augmentation auto_augment",
    "--alpha": "dirichlet_alpha dir_alpha partition_alpha concentration",
    "--partition": "partitioner partition_method partitioning split heterogeneity",
    "--partition iid": "iid",
    "--nonIID (the default, --dirichlet, is not IID either)": "non_iid niid heterogeneous",
    # the network and its training
    "--model": "arch architecture backbone net network net_config model_name model_name_or_path model_type",
    "--weights": "initial_checkpoint checkpoint model_path load_model",
    "--batch_size": "bs b local_bs train_batch_size per_device_train_batch_size batch",
    "--lr": "learning_rate eta step_size local_learning_rate client_lr base_lr",
    "--server_lr": "server_learning_rate global_lr",
    "--wd": "weight_decay l2 reg regularization",
    "--optimizer": "opt optim client_optimizer",
    "--scheduler": "lr_scheduler lr_scheduler_type lr_schedule sched",
    "--warmup_step": "warmup warmup_steps num_warmup_steps warmup_rounds lr_warmup_steps",
    "--gamma": "lr_gamma lr_decay decay_rate learning_rate_decay",
    "--milestones": "lr_milestones lr_steps decay_milestones",
    "--momentum": "adam_beta1 beta1",
    "--beta2": "adam_beta2",
    "--eps": "adam_epsilon opt_eps",
    "--dp_noise": "noise_multiplier sigma",
    "--dp_noise (the noise, from which epsilon follows)": "epsilon dp_epsilon target_epsilon",
    "--dp_clip": "max_grad_norm max_per_sample_grad_norm clip clip_norm clipping_norm gradient_clip_val",
    "--dp_delta": "delta target_delta",
    # the machine
    "--device": "gpu_id device_id accelerator",
    "--device cuda": "gpu gpus cuda use_gpu use_cuda using_gpu",
    "--device cpu": "cpu no_cuda no_gpu use_cpu",
    "--amp (bfloat16)": "fp16 bf16 half mixed_precision",
    "--dtype or --amp": "precision",
    "--threads": "num_threads num_cpus n_jobs jobs dataloader_num_workers",
    "--seed": "random_seed random_state manual_seed init_seed rng_seed",
    "--seeds": "num_seeds repeats repetitions trials num_runs",
    "--deterministic": "full_determinism reproducible",
    # the run and its records
    "--results_dir": "output output_dir out out_dir outdir save_dir save_path log_dir logdir logging_dir "
    "default_root_dir",
    "--run_name": "name experiment experiment_name exp_name job_name tag",
    "--config": "config_file cfg yaml",
    "--overwrite": "overwrite_output_dir force",
    "--resume": "resume_from_checkpoint resume_from ckpt_path",
    "--checkpoint_every": "save_steps save_every save_freq save_interval checkpoint_interval checkpoint_freq",
    "--eval_every": "eval_steps eval_freq eval_interval test_every test_interval check_val_every_n_epoch "
    "frequency_of_the_test",
    "--log": "report_to logger",
    "--log wandb": "wandb use_wandb log_wandb enable_wandb",
    "--quiet": "silent disable_tqdm no_progress no_progress_bar",
}
FLAG = re.compile(r"--(\w+)")


def suggest_flag(name: str, names: Iterable[str]) -> str | None:
    """Return a hint such as "Did you mean --mode?" for a flag that does not exist, or None. ``name`` and ``names``, the
    flags that do exist, have no dashes in front."""
    flags = {flag.replace("-", "_"): f"--{flag}" for flag in names}
    hints = flags | {
        word: hint
        for hint, words in HINTS.items()
        for word in words.split()
        if word not in flags and flags.keys() >= set(FLAG.findall(hint))
    }
    name = name.replace("-", "_")
    near = nearest(name, hints, NEARLY_EQUAL) or nearest(name, flags, ALIKE)
    return f"Did you mean {hints[near]}?" if near else None
