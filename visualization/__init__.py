"""Plots, tables and reports, made from the records of runs alone. The files here are commands; a new plot belongs in
plots/, a new part of report.html in report/."""

if __name__ == "visualization":  # python -m has imported it from the top of a checkout
    from decentralized.module_finder import replace_package

    replace_package(__name__)
