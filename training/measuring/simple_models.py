"""Fit simple models to the samples of a run, which a network should beat: those of scikit-learn for tables and texts;
the last value and a linear regression on the windows for time series.

Legend: n training samples, m test samples, C labels, T steps, F features, K inputs of the regression, H steps ahead.
"""

from __future__ import annotations

import warnings
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor

from decentralized.data.core.transforms import standardize
from decentralized.data.dataset_loader import Dataset
from decentralized.data.display import texts_of
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.multilabel import UNKNOWN, Multilabel
from decentralized.data.tasks.regression import Regression

MOST_EXACT_WORK = 4e5  # rows x features x trees of an iteration, up to which exact boosting takes a few seconds
MOST_TERMS = 50_000  # words, and as many runs of letters


def score_simple_models(data: Dataset, train_ids: Tensor) -> dict[str, float]:
    """Return the first metric of each model of :func:`predict_by_simple_models` on the test samples."""
    found = predict_by_simple_models(data, train_ids)
    return {name: data.task.score(predicted_m, data.test_targets_m.numpy()) for name, predicted_m in found.items()}


def predict_by_simple_models(
    data: Dataset, train_ids: Tensor, weights_n: np.ndarray | None = None
) -> dict[str, np.ndarray]:
    """Fit each model to all of these samples, and return its predictions for the test samples; nothing for other data
    than tables and classified texts. Of two models with one name the better one counts: the network must beat both.
    ``weights_n``: of these samples, where classes are balanced; then the better one has the higher balanced accuracy.
    """
    is_classified, has_findings = isinstance(data.task, Classification), isinstance(data.task, Multilabel)
    is_value, parts = not (is_classified or has_findings), (data.inputs_n[train_ids], data.test_inputs_m)
    if data.reading.get("kind") == "table":
        inputs_n, inputs_m = (part.flatten(1).numpy() for part in parts)
        models = list(make_table_models(not is_value).items())
        trees = 1 if is_classified and data.task.num_outputs == 2 else data.task.num_outputs
        if inputs_n.size * trees <= MOST_EXACT_WORK:
            models.append(("gradient boosting", make_exact_boosting(not is_value)))
        if data.reading.get("is_robust"):
            name, linear = models[0]
            models.append((name, scale_robustly(linear[-1], data)))
    elif data.vocabulary and not is_value:
        inputs_n, inputs_m = (np.array(texts_of(data, part), dtype=object) for part in parts)
        models = [("logistic regression", make_text_model())]
    else:
        return {}
    targets_n, sign = data.targets_n[train_ids].numpy(), 1 if data.task.metric.higher_is_better else -1
    if is_classified and len(np.unique(targets_n)) < 2:
        return {}
    found: dict[str, list[np.ndarray]] = {}
    for name, model in models:
        with warnings.catch_warnings(action="ignore"):  # it has not converged, which does not matter here
            if has_findings:
                predicted_m = predict_findings(model, inputs_n, targets_n, inputs_m)
            else:
                fit_model(model, inputs_n, targets_n[:, 0, 0] if is_value else targets_n, weights_n)
                predicted_m = model.predict(inputs_m)
        if isinstance(data.task, Regression) and data.task.is_nonnegative:  # as the network's predictions are
            predicted_m = predicted_m.clip(min=0)
        found.setdefault(name, []).append(predicted_m[:, None] if is_value else predicted_m)
    targets_m = data.test_targets_m.numpy()
    score = data.task.score if weights_n is None else score_balanced_accuracy
    return {name: max(each, key=lambda one: sign * score(one, targets_m)) for name, each in found.items()}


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
        inputs_n, inputs_m, model = model[:-1].fit_transform(inputs_n), model[:-1].transform(inputs_m), model[-1]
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


def simple_forecasts(data: Dataset, train_ids: Tensor) -> dict[str, float]:
    """The RMSE of both on the test samples, in the unit of the data; empty where samples are no series."""
    found = predict_by_simple_forecasts(data, train_ids)
    return {name: data.task.score(forecast_mH, data.test_targets_m.numpy()) for name, forecast_mH in found.items()}


def predict_by_simple_forecasts(data: Dataset, train_ids: Tensor) -> dict[str, np.ndarray]:
    """Return both forecasts [m, H] for the test samples; nothing where samples are not series."""
    if not isinstance(data.task, Regression) or data.order_n is None or data.pictures:
        return {}
    stays_mH, linear_mH = data.test_targets_m[:, 1].double(), linear_regression(data, train_ids)
    return {"last value": stays_mH.numpy(), "linear regression": linear_mH.numpy()}


def linear_regression(data: Dataset, train_ids: Tensor) -> Tensor:
    """Forecasts [m, H] by least squares on all that training windows show: float64, summed in blocks of fixed size."""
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
    """Standardized inputs as networks get them, with the mean for what is missing, and a constant: [m, K]."""
    flat_mK = ((inputs_mTF.double() - data.mean_C) / data.std_C).nan_to_num().flatten(1)
    return torch.cat([flat_mK, torch.ones(len(flat_mK), 1, dtype=torch.float64)], 1)
