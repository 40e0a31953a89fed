"""What is measured during and after training: evaluations, the best round, dashboards, the final result and the
simple models that it is compared with."""
