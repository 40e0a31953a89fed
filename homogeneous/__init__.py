"""Homogeneous Learning: one model walks over nodes with skewed data, and an agent learns who trains it next (Sun and
Ochiai, IEEE Access 2022, arXiv 2110.05290). Read world.py first, then experiment.py."""

if __name__ == "homogeneous":  # python -m has imported it from the top of a checkout
    from decentralized.module_finder import replace_package

    replace_package(__name__)
