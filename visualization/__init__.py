"""Plots, tables and reports, made from the records of runs alone. The files here are commands; a new plot belongs in
plots/, a new part of report.html in report/."""

if __name__ == "visualization":  # imported by its former name
    from decentralized.former_names import replace_package

    replace_package(__name__)
