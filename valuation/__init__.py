"""Data valuation: what every training sample, and every institution that owns some, is worth (Pandl et al., arXiv
2305.01657). Read study.py first."""

if __name__ == "valuation":  # python -m has imported it from the top of a checkout
    from decentralized.module_finder import replace_package

    replace_package(__name__)
