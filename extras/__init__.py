"""All that the experiment on images does not need, with a folder for each subject.

    tables/             rows with a column to predict: their files, columns, networks and defaults
    texts/              classifiers of texts and language models
    audio/              clips as spectrograms
    time_series/        forecasts for sites
    annotations/        the answers of annotators and rules, and the exports of their tools
    file_tables/        tables that label images or clips, or hold them
    image_collections/  solar cells, chest X-rays, and the commands that prepare a folder
    corrections/        --corrections, and lists of samples
    checked/            --checked_labels, and the refit to them
    judge/              --check_with
    hub/                networks of Hugging Face and timm, and LoRA
    prediction/         a trained model on new files and inputs
    export/             ONNX, and folders for transformers
    personal/           a model for each owner
    simple_models/      the models of scikit-learn that a network should beat
    clusters/           --cluster

The files here serve several subjects, or are a small subject themselves.

Of the other folders, only the applications, the API and five documented commands import this when they load. The core
names an extra in utils/registry.py, or imports it inside the function that finds it needed.
tests/project/test_core_alone.py deletes this folder and runs the experiment.
"""
