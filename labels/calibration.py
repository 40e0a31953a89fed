"""Turn the outputs of several states into probabilities of the true class, although some labels are wrong.

    logits = sum over states of weight * outputs  +  terms @ matrix  +  bias

Equal weights alone give the margin averaged over training (Pleiss et al. 2020, arXiv 2001.10528). The bias makes up for
classes that are rare or that few workers hold. The terms are the mean outputs, by which classes correct each other
(matrix scaling), and the row of a table. All parts have priors that keep them near the plain average.

An owner in a team has few samples, often of few classes. Fitted to these alone, so many parameters would explain
its wrong labels as doubts of the model. So where the team's model is good, its outputs are taken nearly as they are.

Legend: S states, m samples, C classes, F features of a table, K terms, P parameters.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar

import numpy as np
from scipy.optimize import minimize

# Standard deviations of the priors, for outputs of deviation 1.
OF_STATE = 0.3  # the logarithm of the weight of one state
OF_TEMPERATURE = 1.0  # the logarithm of the sum of all weights, around that of SHARPNESS
OF_TRUSTED_TEMPERATURE = 0.2  # the same, where the outputs are taken nearly as they are
OF_BIAS = 1.0
OF_OUTPUTS = 0.7  # what all mean outputs add to a logit through the matrix
OF_ROW = 1.5  # what all features of a row add to it
SHARPNESS = 3.0
MOST_CLASSES = 200  # that correct each other
LOWEST_LOGIT = -40.0  # below the highest: subnormal numbers are slow
MOST_FEATURES = 1000  # of a table whose rows are terms
MOST_IN_FLOAT64 = 30_000  # outputs of one state. Beyond, the speed of float32 counts more than its rounding

Loss = Callable[[np.ndarray], tuple[float, np.ndarray]]  # from the parameters to the loss and its gradient


@dataclass(frozen=True)
class Calibration:
    """The outputs [S, m, C] and terms [m, K] of samples, scaled so that priors mean the same for every model."""

    outputs_SmC: np.ndarray
    terms_mK: np.ndarray
    is_trusted: bool = False

    steps_to_converge: ClassVar[int] = 40
    rounds_per_fit: ClassVar[int] = 1  # of expectation maximization

    @classmethod
    def of_outputs(
        cls, outputs_SmC: np.ndarray, rows_mF: np.ndarray | None = None, fitted: int | None = None
    ) -> Calibration:
        """Centre and scale the outputs of a model, and the rows of a table where the samples are such. Only the first
        ``fitted`` samples set the scales; by default all do."""
        S, m, C = outputs_SmC.shape
        outputs_SmC = outputs_SmC - outputs_SmC.mean(2, keepdims=True)
        outputs_SmC -= outputs_SmC[:, :fitted].mean(1, keepdims=True)
        outputs_SmC /= S * (outputs_SmC[:, :fitted].mean(0).std() or 1.0)
        terms = [np.zeros((m, 0), outputs_SmC.dtype)]
        if C <= MOST_CLASSES:
            terms.append(scale_terms(outputs_SmC.sum(0), OF_OUTPUTS, fitted))
        if rows_mF is not None and rows_mF.shape[1] <= MOST_FEATURES:
            terms.append(scale_terms(rows_mF, OF_ROW, fitted))
        return cls(outputs_SmC, np.concatenate(terms, 1))

    @classmethod
    def of_trusted_outputs(cls, outputs_SmC: np.ndarray) -> Calibration:
        """Scale the outputs of a model that has learned mostly from other samples. They are not centred over these
        samples, which would favour the classes that are missing here, and there are no terms."""
        S, m, _ = outputs_SmC.shape
        outputs_SmC = outputs_SmC - outputs_SmC.mean(2, keepdims=True)
        outputs_SmC /= S * (outputs_SmC.mean(0).std() or 1.0)
        return cls(outputs_SmC, np.zeros((m, 0), outputs_SmC.dtype), is_trusted=True)

    @property
    def _of_temperature(self) -> float:
        return OF_TRUSTED_TEMPERATURE if self.is_trusted else OF_TEMPERATURE

    def select(self, places: np.ndarray) -> Calibration:
        """Return some of the samples, with each class's column in one piece of memory. NumPy is slow along rows of a
        few classes."""
        dtype = np.float64 if self.outputs_SmC[0].size <= MOST_IN_FLOAT64 else np.float32
        outputs_SCm = self.outputs_SmC[:, places].swapaxes(1, 2).astype(dtype, order="C")
        return Calibration(outputs_SCm.swapaxes(1, 2), self.terms_mK[places].astype(dtype, order="F"), self.is_trusted)

    def guess_parameters(self, labels_m: np.ndarray) -> np.ndarray:
        """Return the parameters [P] of the plain average. Centred outputs get the frequency of each label as a bias."""
        S, m, C = self.outputs_SmC.shape
        if self.is_trusted:
            return np.zeros(1 + S + C)
        bias_C = np.log((np.bincount(labels_m, minlength=C) + 1) * C / (m + C))
        return np.concatenate([np.zeros(1 + S), bias_C / OF_BIAS, np.zeros(self.terms_mK.shape[1] * C)])

    def compute_logits(self, parameters_P: np.ndarray) -> np.ndarray:
        """Return the logits [m, C], of which each sample's highest is zero."""
        S, m, C = self.outputs_SmC.shape
        weights_S, bias_C, matrix_KC = self._unpack(parameters_P.astype(self.outputs_SmC.dtype))
        logits_Cm = (weights_S @ self.outputs_SmC.swapaxes(1, 2).reshape(S, C * m)).reshape(C, m)
        logits_Cm += matrix_KC.T @ self.terms_mK.T
        logits_Cm += bias_C[:, None]
        logits_Cm -= logits_Cm.max(0)
        return logits_Cm.clip(LOWEST_LOGIT, 0, out=logits_Cm).T

    def compute_probabilities(self, parameters_P: np.ndarray) -> np.ndarray:
        """Return the probabilities [m, C] of the true class."""
        logits_mC = self.compute_logits(parameters_P)
        probabilities_mC = np.exp(logits_mC, out=logits_mC)
        probabilities_mC /= probabilities_mC.sum(1, keepdims=True)
        return probabilities_mC

    def fit_parameters(self, start_P: np.ndarray, likelihood_mC: np.ndarray, steps: int) -> np.ndarray:
        """Return the parameters [P] under which the labels are most probable, after at most so many steps of L-BFGS.
        ``likelihood_mC``: the probability of each sample's label, for each class that the sample may truly have."""
        arranged_mC = np.empty_like(self.outputs_SmC[0])  # has the type and the layout of the outputs
        arranged_mC[:] = likelihood_mC

        def measure_loss(parameters_P: np.ndarray) -> tuple[float, np.ndarray]:
            probabilities_mC = self.compute_probabilities(parameters_P)
            posterior_mC = probabilities_mC * arranged_mC
            of_label_m = posterior_mC.sum(1)
            posterior_mC /= of_label_m[:, None]
            slopes_mC = np.subtract(probabilities_mC, posterior_mC, out=probabilities_mC)
            of_states_S = self._sum_products(slopes_mC) * self._unpack(parameters_P)[0]
            of_rest = OF_BIAS * slopes_mC.sum(0), (self.terms_mK.T @ slopes_mC).ravel()
            gradient_P = np.concatenate([[self._of_temperature * of_states_S.sum()], OF_STATE * of_states_S, *of_rest])
            return parameters_P @ parameters_P / 2 - np.log(of_label_m).sum(dtype=float), parameters_P + gradient_P

        return self._minimize(measure_loss, start_P, steps)

    def _sum_products(self, slopes_mC: np.ndarray) -> np.ndarray:
        return self.outputs_SmC.swapaxes(1, 2).reshape(-1, slopes_mC.size) @ slopes_mC.T.ravel()

    def _minimize(self, measure_loss: Loss, start_P: np.ndarray, steps: int) -> np.ndarray:
        return minimize(measure_loss, start_P, jac=True, method="L-BFGS-B", options={"maxiter": steps}).x

    def _unpack(self, parameters_P: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
        """Return weights, bias and matrix. Parameters are in deviations of their priors."""
        S, _, C = self.outputs_SmC.shape
        temperature_1, states_S = parameters_P[:1], parameters_P[1 : 1 + S]  # np.split takes longer than the rest
        bias_C, matrix = parameters_P[1 + S : 1 + S + C], parameters_P[1 + S + C :]
        weights_S = SHARPNESS * np.exp(np.minimum(self._of_temperature * temperature_1 + OF_STATE * states_S, 20.0))
        return weights_S, OF_BIAS * bias_C, matrix.reshape(-1, C)


class QuickCalibration(Calibration):
    """Fit the same calibration to many classes: by rows, in float32, and in fewer steps, which are preconditioned.
    (With so few steps, a weak model's confusions of ten classes would pass for wrong labels.)"""

    steps_to_converge = 6
    rounds_per_fit = 5

    @classmethod
    def of_outputs(
        cls, outputs_SmC: np.ndarray, rows_mF: np.ndarray | None = None, fitted: int | None = None
    ) -> Calibration:
        """Centre and scale the outputs. Beyond MOST_CLASSES, too few samples of each are fitted to learn from rows."""
        return super().of_outputs(outputs_SmC, rows_mF if outputs_SmC.shape[2] <= MOST_CLASSES else None, fitted)

    def select(self, places: np.ndarray) -> QuickCalibration:
        """Return some of the samples, in float32."""
        outputs_SmC = self.outputs_SmC.take(places, 1).astype(np.float32, copy=False)
        return QuickCalibration(outputs_SmC, self.terms_mK[places].astype(np.float32), self.is_trusted)

    def compute_logits(self, parameters_P: np.ndarray) -> np.ndarray:
        """Return the logits [m, C], of which each sample's highest is zero."""
        weights_S, bias_C, matrix_KC = self._unpack(parameters_P)
        logits_mC = np.tensordot(weights_S, self.outputs_SmC, 1)
        logits_mC += bias_C
        if matrix_KC.size:
            logits_mC += self.terms_mK @ matrix_KC
        logits_mC -= logits_mC.max(1, keepdims=True)
        return logits_mC.clip(LOWEST_LOGIT, 0, out=logits_mC)

    def _sum_products(self, slopes_mC: np.ndarray) -> np.ndarray:
        return np.tensordot(self.outputs_SmC, slopes_mC, 2)

    def _minimize(self, measure_loss: Loss, start_P: np.ndarray, steps: int) -> np.ndarray:
        """Precondition L-BFGS by a rough curvature. All samples pull at the weights, but only one class at a bias."""
        S, m, C = self.outputs_SmC.shape
        curvature_P = np.ones(len(start_P))
        curvature_P[0] += m * self._of_temperature**2
        curvature_P[1 : 1 + S] += m * OF_STATE**2 / S**2
        curvature_P[1 + S : 1 + S + C] += m / C * OF_BIAS**2 / 4
        unit_P = np.sqrt(C / curvature_P)  # the first step has length 1, and should move every class

        def measure_scaled(scaled_P: np.ndarray) -> tuple[float, np.ndarray]:
            loss, gradient_P = measure_loss(scaled_P * unit_P)
            return loss, gradient_P * unit_P

        return unit_P * super()._minimize(measure_scaled, start_P / unit_P, steps)

    def _unpack(self, parameters_P: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
        return super()._unpack(parameters_P.astype(np.float32))


def scale_terms(terms_mK: np.ndarray, length: float, fitted: int | None = None) -> np.ndarray:
    """Return terms whose first ``fitted`` rows are centred, and have this length on average."""
    centred_mK = terms_mK - terms_mK[:fitted].mean(0)
    return centred_mK * (length / (float(np.sqrt(np.square(centred_mK[:fitted]).sum(1).mean())) or 1.0))
