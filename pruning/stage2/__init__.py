"""One second training, from its description to its verdict. pruning/retraining.py takes these steps in order.

    stage2_plan.py       begin here: the plan of a training, and how its controls differ
    stage2_course.py     its start, length and schedule
    fallback.py          when --train_ratio auto hands back stage 1
    paired_results.py    the intervals and the verdict, from sums over the test samples

Real owners carry out that plan in peers/pruning/. A simulation does so here:

    placed_plan.py       the plan with folders, records and files; stage2_settings.py: with its flags
    stage2_record.py     the record of a stage 2, and what its folder stores of it
    distillation.py      --distill: the probabilities of stage 1 for the kept samples
    continuation.py      --stage2_from stage1: the file of its start
    folders.py           the name of its folder, and when a stored training is used again
    stage2_run.py        its training
    stage_comparison.py  stage 2 against stage 1 and its controls; losing_groups.py: classes and workers that lost
    remaining_tests.py   the test samples that count after --drop_workers
    sample_results.py    the losses and hits of their models on single samples
    score_control.py     the command that shows what the scores alone gain
"""
