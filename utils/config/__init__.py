"""The flags that utils/args.py does not hold, in a file for each subject, with the parser and the order of all flags.
Nothing here loads PyTorch, so that --help is quick."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decentralized.utils.config.fields import fix_order

# The order of the flags is that of the parts of a run's name. New flags need no entry: they follow.
NAME_ORDER = """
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
"""
if TYPE_CHECKING:
    InOrder = object
else:
    InOrder = fix_order(NAME_ORDER)
