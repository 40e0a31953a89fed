"""The server from which these tests download."""

import pytest

from tests.data.file_server import serve_files


@pytest.fixture
def server(monkeypatch):
    """Serve files on loopback, and point the addresses of the published data sets there."""
    from decentralized.data.readers import downloads, image_folders
    from decentralized.utils.torchvision_shim import torchvision

    datasets = torchvision.datasets
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with serve_files() as server:
        server.pauses = []
        monkeypatch.setattr(downloads, "sleep", server.pauses.append)
        monkeypatch.setattr(downloads, "MIRRORS", {})
        for source in (datasets.CIFAR10, datasets.CIFAR100):
            monkeypatch.setattr(source, "url", server.url + source.filename)
        splits = {split: [server.url + name, name, md5] for split, (_, name, md5) in datasets.SVHN.split_list.items()}
        monkeypatch.setattr(datasets.SVHN, "split_list", splits)
        monkeypatch.setattr(datasets.FashionMNIST, "mirrors", [server.url])
        monkeypatch.setattr(image_folders, "TINY_IMAGENET_URL", server.url + "tiny-imagenet-200.zip")
        yield server
