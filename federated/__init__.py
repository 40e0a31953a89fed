"""Federated averaging on separate machines with Flower (https://flower.ai): see docs/manual/distributing.md.

``exchange.py`` holds both sides of a round and ``node_keys.py`` who may take part; they know nothing of
Flower. ``server.py``, with its ``nodes.py``, and ``client.py`` connect them to Flower's messages;
``superlink.py`` starts Flower's server behind a fence; ``app/`` is what ``flwr run`` ships; ``demo.py`` does
all of it on this machine. Everything but ``exchange.py`` and ``processes.py`` needs requirements/federated.txt.
"""

if __name__ == "federated":  # python -m has imported it from the top of a checkout
    from decentralized.module_finder import replace_package

    replace_package(__name__)
