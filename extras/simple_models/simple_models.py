"""Fit simple models to the samples of a run, which a network should beat: those of scikit-learn for tables and texts;
the last value and a linear regression on the windows for time series.

With --class_weights balanced, all models get these weights and are compared by balanced accuracy. There is no interval
with fewer than 20 test samples, or without an averaged model. A stage 2 fits its own only with --all_simple_models.

Legend: n training samples, m test samples, C labels, T steps, F features, K inputs of the regression, H steps ahead.
"""

from __future__ import annotations

import math
import warnings
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.transforms import standardize
from decentralized.data.dataset_loader import Dataset
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import UNKNOWN, Multilabel
from decentralized.data.tasks.regression import Regression
from decentralized.data.tasks.task import Task
from decentralized.extras.simple_models import simple_costs
from decentralized.extras.texts.shown_texts import texts_of
from decentralized.storage.stopwatch import CONTROLS, count_time
from decentralized.utils.process.progress import say_once

MOST_EXACT_WORK = 4e5  # rows x features x trees of an iteration, up to which exact boosting takes a few seconds
MOST_TERMS = 50_000  # words, and as many runs of letters


@dataclass(frozen=True)
class Variant:
    """Hold a model of scikit-learn, and the seconds that it is estimated to take. Variants of a model share a name."""

    name: str
    model: Any
    seconds: float


def predict_by_simple_models(
    data: Dataset, train_ids: Tensor, weights_n: np.ndarray | None = None, quiet: bool = True, budget: float = math.inf
) -> dict[str, np.ndarray | None]:
    """Fit each simple model to these samples, and return its predictions for the test samples by its name. They are
    None for a model that is left out, because all would take more seconds than the ``budget``.

    Only tables and classified texts have such models. Of two with one name the better one counts: the network must
    beat both. ``weights_n`` balances the classes; with it, better means a higher balanced accuracy.
    """
    has_classes = isinstance(data.task, Classification | Multilabel)
    if data.reading.get("kind") != "table" and not (data.vocabulary and has_classes):
        return {}
    targets_n = data.targets_n[train_ids].numpy()
    if isinstance(data.task, Classification) and len(np.unique(targets_n)) < 2:
        return {}

    with count_time(CONTROLS):
        inputs_n = read_inputs(data, data.inputs_n[train_ids])
        inputs_m = read_inputs(data, data.test_inputs_m)
        variants = list_variants(data, inputs_n)
        names = choose_affordable_models(variants, budget)
        if names and not quiet:
            say_once(f"fitting {' and '.join(names)} for comparison")
        predictions: dict[str, np.ndarray | None] = {variant.name: None for variant in variants}
        for name in names:
            models = [variant.model for variant in variants if variant.name == name]
            with warnings.catch_warnings(action="ignore"):  # it has not converged, which does not matter here
                candidates = [
                    _fit_and_predict(model, data.task, inputs_n, targets_n, weights_n, inputs_m) for model in models
                ]
            predictions[name] = _choose_best(candidates, data, is_balanced=weights_n is not None)
    return predictions


def read_inputs(data: Dataset, inputs_k: Tensor) -> np.ndarray:
    """Return samples as scikit-learn takes them: the rows of a table, or texts."""
    if data.reading.get("kind") == "table":
        return inputs_k.flatten(1).numpy()
    return np.array(texts_of(data, inputs_k), dtype=object)


def list_variants(data: Dataset, inputs_n: np.ndarray) -> list[Variant]:
    """List the variants of all simple models for these training samples, those of the linear model first."""
    task = data.task
    if data.reading.get("kind") != "table":
        seconds = simple_costs.estimate_text_model(inputs_n, task, most_terms=2 * MOST_TERMS)
        return [Variant("logistic regression", make_text_model(), seconds)]

    has_classes = isinstance(task, Classification | Multilabel)
    (linear_name, linear), (trees_name, trees) = make_table_models(has_classes).items()
    if has_classes:
        linear_seconds = simple_costs.estimate_logistic_regression(inputs_n, task)
    else:
        linear_seconds = simple_costs.estimate_linear_regression(inputs_n)
    variants = [Variant(linear_name, linear, linear_seconds)]
    if data.reading.get("is_robust"):
        variants.append(Variant(linear_name, scale_robustly(linear[-1], data), linear_seconds))
    variants.append(Variant(trees_name, trees, simple_costs.estimate_histogram_boosting(inputs_n, task)))
    if inputs_n.size * simple_costs.count_outputs(task) <= MOST_EXACT_WORK:
        seconds = simple_costs.estimate_exact_boosting(inputs_n, task)
        variants.append(Variant(trees_name, make_exact_boosting(has_classes), seconds))
    return variants


def choose_affordable_models(variants: list[Variant], budget: float) -> list[str]:
    """Return the names of the models that together take less than ``budget`` seconds; earlier ones are preferred.

    A model is fitted with all its variants or not at all, because with fewer it would be easier to beat."""
    names = []
    for name in dict.fromkeys(variant.name for variant in variants):
        seconds = sum(variant.seconds for variant in variants if variant.name == name)
        if seconds < budget:
            names.append(name)
            budget -= seconds
    return names


def _fit_and_predict(
    model: Any, task: Task, inputs_n: np.ndarray, targets_n: np.ndarray, weights_n: np.ndarray | None,
    inputs_m: np.ndarray,
) -> np.ndarray:  # fmt: skip
    """Fit a model, and return its predictions for ``inputs_m`` in the form that the task scores."""
    if isinstance(task, Multilabel):
        return predict_findings(model, inputs_n, targets_n, inputs_m)
    if isinstance(task, Classification):
        fit_model(model, inputs_n, targets_n, weights_n)
        return np.asarray(model.predict(inputs_m))
    fit_model(model, inputs_n, targets_n[:, 0, 0], weights_n)
    predicted_m: np.ndarray = model.predict(inputs_m)
    if isinstance(task, Regression) and task.is_nonnegative:  # as the network's predictions are
        predicted_m = predicted_m.clip(min=0)
    return predicted_m[:, None]


def _choose_best(candidates: list[np.ndarray], data: Dataset, is_balanced: bool) -> np.ndarray:
    """Return the predictions that score best on the test samples."""
    targets_m = data.test_targets_m.numpy()
    score = score_balanced_accuracy if is_balanced else data.task.score
    sign = 1 if data.task.metric.higher_is_better else -1
    return max(candidates, key=lambda predicted_m: sign * score(predicted_m, targets_m))


def fit_model(model: Any, inputs_n: np.ndarray, targets_n: np.ndarray, weights_n: np.ndarray | None) -> None:
    """Fit a model of scikit-learn. Of a pipeline, the last step gets the weights of the samples."""
    if weights_n is None:
        model.fit(inputs_n, targets_n)
        return
    keyword = f"{model.steps[-1][0]}__sample_weight" if hasattr(model, "steps") else "sample_weight"
    model.fit(inputs_n, targets_n, **{keyword: weights_n})


def score_balanced_accuracy(predicted_m: np.ndarray, targets_m: np.ndarray) -> float:
    """Return the mean over classes of their accuracy."""
    return float(np.mean([(predicted_m[targets_m == c] == c).mean() for c in np.unique(targets_m)]))


def predict_findings(model: Any, inputs_n: np.ndarray, targets_nC: np.ndarray, inputs_m: np.ndarray) -> np.ndarray:
    """Return the probability of each label [m, C], by a model for each that is fitted to the samples where it is
    known."""
    from sklearn.base import clone
    from sklearn.pipeline import Pipeline

    if isinstance(model, Pipeline):
        preprocessing = model[:-1]  # fitted once, for all labels
        inputs_n = preprocessing.fit_transform(inputs_n)
        inputs_m = preprocessing.transform(inputs_m)
        model = model[-1]
    predicted_mC = np.zeros((inputs_m.shape[0], targets_nC.shape[1]))
    for c, targets_n in enumerate(targets_nC.T):
        known = np.flatnonzero(targets_n != UNKNOWN)
        if len(np.unique(targets_n[known])) == 2:
            predicted_mC[:, c] = clone(model).fit(inputs_n[known], targets_n[known]).predict_proba(inputs_m)[:, 1]
    return predicted_mC


def make_table_models(is_classified: bool) -> dict[str, Any]:
    """Return a linear model and gradient-boosted trees."""
    from sklearn.ensemble import HistGradientBoostingClassifier, HistGradientBoostingRegressor
    from sklearn.impute import SimpleImputer
    from sklearn.linear_model import LogisticRegression, RidgeCV
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import StandardScaler

    prepare = (SimpleImputer(), StandardScaler())
    if is_classified:
        linear, trees = LogisticRegression(max_iter=300), HistGradientBoostingClassifier(random_state=0)
        return {"logistic regression": make_pipeline(*prepare, linear), "gradient boosting": trees}
    linear, trees = RidgeCV(np.logspace(-3, 4, 15)), HistGradientBoostingRegressor(random_state=0)
    return {"linear regression": make_pipeline(*prepare, linear), "gradient boosting": trees}


def scale_robustly(model: Any, data: Dataset) -> Any:
    """Return a copy of a model that gets rows as the network does, so that a few extreme cells do not weaken it."""
    from sklearn.base import clone
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import FunctionTransformer

    def scale(inputs_nF: np.ndarray) -> np.ndarray:
        return standardize(torch.tensor(inputs_nF), data.mean_C, data.std_C, is_clipped=True)[:, :-1].double().numpy()

    return make_pipeline(FunctionTransformer(scale), clone(model))


def make_exact_boosting(is_classified: bool) -> Any:
    """Return scikit-learn's other kind of boosting, without histograms: slow, and often better on small tables."""
    from sklearn.ensemble import GradientBoostingClassifier, GradientBoostingRegressor
    from sklearn.impute import SimpleImputer
    from sklearn.pipeline import make_pipeline

    trees = GradientBoostingClassifier if is_classified else GradientBoostingRegressor
    return make_pipeline(SimpleImputer(), trees(random_state=0))


def make_text_model() -> Any:
    """Return a logistic regression on the TF-IDF of words and of runs of up to three letters."""
    from sklearn.feature_extraction.text import TfidfVectorizer
    from sklearn.linear_model import LogisticRegression
    from sklearn.pipeline import make_pipeline, make_union

    count = partial(TfidfVectorizer, sublinear_tf=True, max_features=MOST_TERMS)
    terms = make_union(count(token_pattern=r"\w+|[^\w\s]"), count(analyzer="char", ngram_range=(1, 3)))
    return make_pipeline(terms, LogisticRegression(C=30, max_iter=300))


MOST_WORK = 2e11  # multiplications, a minute on one core: of more windows a part is taken
BLOCK = 8192


def predict_by_simple_forecasts(data: Dataset, train_ids: Tensor) -> dict[str, np.ndarray]:
    """Return both forecasts [m, H] for the test samples; nothing where samples are not series."""
    if not isinstance(data.task, Regression) or data.order_n is None or data.pictures:
        return {}
    stays_mH = data.test_targets_m[:, 1].double()
    with count_time(CONTROLS):
        linear_mH = linear_regression(data, train_ids)
    return {"last value": stays_mH.numpy(), "linear regression": linear_mH.numpy()}


def linear_regression(data: Dataset, train_ids: Tensor) -> Tensor:
    """Return forecasts [m, H] by least squares on the training windows, in float64 and in blocks of fixed size."""
    size = data.inputs_n.shape[1] * data.inputs_n.shape[2] + 1
    ids = train_ids[:: max(1, round(len(train_ids) * size**2 / MOST_WORK))]
    ids = ids[data.targets_n[ids, 0].isfinite().all(1)]
    squares_KK = torch.zeros(size, size, dtype=torch.float64)
    products_KH = torch.zeros(size, data.task.num_outputs, dtype=torch.float64)
    for part in ids.split(BLOCK):
        shown_nK = _shown(data, data.inputs_n[part])
        squares_KK += shown_nK.T @ shown_nK
        products_KH += shown_nK.T @ data.targets_n[part, 0].double()
    # Some inputs follow from others (the calendar): the smallest solution of all.
    solution = np.linalg.lstsq(squares_KK.numpy(), products_KH.numpy(), rcond=1e-10)[0]
    weights_KH = torch.from_numpy(solution)
    return torch.cat([_shown(data, part) @ weights_KH for part in data.test_inputs_m.split(BLOCK)])


def _shown(data: Dataset, inputs_mTF: Tensor) -> Tensor:
    """Return the inputs [m, K] standardized as for networks, with the mean for missing values, and a constant."""
    flat_mK = ((inputs_mTF.double() - data.mean_C) / data.std_C).nan_to_num().flatten(1)
    return torch.cat([flat_mK, torch.ones(len(flat_mK), 1, dtype=torch.float64)], 1)
