"""Tests of extras/image_collections/."""
