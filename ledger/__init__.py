"""The ledger: what every worker did is signed, chained and can be replayed; rewards are paid by audited value. The
files here are the command `python -m ledger`, and the plot and the section that a payout adds to a report.

signing/     main.py --ledger: keys, and the records that workers sign after a round
checking/    signatures and chains, a round computed again to the bit, disputes between two ledgers
payment/     who is paid what, on which chain, and why that can be checked
contracts/   the contracts, in Vyper
"""

if __name__ == "ledger":  # python -m has imported it from the top of a checkout
    from decentralized.module_finder import replace_package

    replace_package(__name__)
