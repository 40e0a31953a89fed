"""Homogeneous Learning: one model walks over nodes with skewed data, and an agent learns who trains it next (Sun and
Ochiai, IEEE Access 2022, arXiv 2110.05290). Read world.py first, then experiment.py."""

if __name__ == "homogeneous":  # imported by its former name
    from decentralized.former_names import replace_package

    replace_package(__name__)
