# The site that 'make docs' builds with Zensical (docs/development/testing.md).
site_name: Decentralized learning
site_description: Decentralized learning with data attribution
docs_dir: build/pages  # docs/tools/build_site.py copies the pages there, in the layout of the repository
site_dir: build/site

theme:
  font: false  # the fonts would come from another host
  features:
    - content.code.copy
    - navigation.footer
    - navigation.top
    - search.highlight
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate

plugins:
  - search:
      # A single hyphen or an underscore does not end a word, so "multi-label" and "outer_lr" are searched whole.
      separator: '[\s,;:!=\[\]()"`/]+|--|\.(?!\d)'
  - offline  # the site also works without a server

extra:
  polyfills:
    - docs/theme/iframe-worker.js
extra_css:
  - docs/theme/site.css

validation:
  invalid_links: true
  invalid_link_anchors: true

# Only what GitHub renders too, with the anchors that GitHub gives to headings.
markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

# Every page must be listed here, by its path in the repository.
nav:
  - Home: README.md
  - Tutorial: docs/manual/tutorial.md
  - Train and predict:
      - docs/manual/runs.md
      - docs/manual/comparing.md
      - docs/manual/predicting.md
      - docs/manual/personal.md
      - docs/manual/export.md
  - Data:
      - docs/manual/data.md
      - docs/manual/images.md
      - docs/manual/tables.md
      - docs/manual/table-models.md
      - docs/manual/text.md
      - docs/manual/audio.md
      - docs/manual/time-series.md
      - docs/manual/targets.md
      - docs/manual/test-sets.md
      - docs/manual/partitions.md
  - Networks:
      - docs/manual/networks.md
      - docs/manual/pretrained.md
      - docs/manual/own-networks.md
  - Algorithms and graphs:
      - docs/manual/algorithms.md
      - docs/manual/graphs.md
      - docs/manual/faults.md
      - docs/manual/algorithm-details.md
  - Check and score data:
      - docs/manual/wrong-labels.md
      - docs/manual/label-check.md
      - docs/manual/influence.md
      - docs/manual/audits.md
      - docs/manual/pruning.md
      - docs/manual/pruning-methods.md
      - docs/manual/valuation.md
  - Use Python:
      - docs/manual/api.md
      - docs/manual/api-data.md
      - docs/manual/api-advanced.md
      - docs/manual/own-ideas.md
  - Distribute a run:
      - docs/manual/distributing.md
      - docs/manual/peers.md
      - docs/manual/peers-team.md
      - docs/manual/peers-private.md
      - docs/manual/peers-codebook.md
      - docs/manual/peers-it.md
      - docs/manual/peers-next.md
      - docs/manual/clusters.md
      - docs/manual/federated.md
      - docs/manual/split.md
  - Further methods:
      - docs/manual/privacy.md
      - docs/manual/ledger.md
      - docs/manual/payment.md
      - ledger/contracts/README.md
      - docs/manual/homogeneous.md
  - Examples:
      - Air quality: examples/air/README.md
      - Solar cells: examples/defects/README.md
      - Spoken language: examples/speech/README.md
      - Written text: examples/text/README.md
  - Troubleshooting: docs/manual/troubleshooting.md
  - Glossary: docs/manual/glossary.md
  - Reference:
      - Commands: docs/reference/commands.md
      - Flags:
          - train: docs/reference/train.md
          - prune: docs/reference/prune.md
          - peers: docs/reference/peers.md
          - valuation: docs/reference/valuation.md
          - homogeneous: docs/reference/homogeneous.md
          - ledger: docs/reference/ledger.md
          - Other commands: docs/reference/tools.md
          - Commands for Flower: docs/reference/federated.md
      - docs/reference/python.md
      - docs/reference/building-blocks.md
      - docs/manual/recorded-values.md
  - Measurements:
      - docs/measurements/algorithms-results.md
      - docs/measurements/networks-results.md
      - docs/measurements/personal-results.md
      - docs/measurements/labels-results.md
      - docs/measurements/influence-results.md
      - docs/measurements/pruning-results.md
      - docs/measurements/valuation-results.md
      - docs/measurements/split-results.md
      - docs/measurements/privacy-results.md
      - docs/measurements/ledger-results.md
      - docs/measurements/homogeneous-results.md
      - docs/measurements/performance.md
  - Development:
      - CONTRIBUTING.md
      - docs/development/design.md
      - docs/development/extending.md
      - docs/development/formats.md
      - docs/development/testing.md
