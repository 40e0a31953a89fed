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
  - All pages: docs/README.md
  - Start:
      - docs/manual/experiment.md
      - docs/manual/tutorial.md
      - docs/manual/troubleshooting.md
      - docs/manual/glossary.md
      - CHANGELOG.md
  - The core:
      - docs/manual/runs.md
      - docs/manual/comparing.md
      - docs/manual/graphs.md
      - docs/manual/algorithms.md
      - docs/manual/networks.md
      - docs/manual/data.md
      - docs/manual/images.md
      - docs/manual/influence.md
      - docs/manual/pruning.md
      - docs/manual/privacy.md
      - docs/manual/api.md
      - docs/manual/own-ideas.md
  - Extras:
      - docs/manual/tables.md
      - docs/manual/text.md
      - docs/manual/time-series.md
      - docs/manual/wrong-labels.md
      - docs/manual/predicting.md
      - docs/manual/personal.md
      - docs/manual/distributing.md
  - Applications:
      - docs/manual/peers.md
      - docs/manual/peers-it.md
      - docs/manual/peers-private.md
      - docs/manual/valuation.md
      - docs/manual/ledger.md
      - docs/manual/homogeneous.md
  - Details:
      - docs/details/files.md
      - docs/details/reading.md
      - docs/details/methods.md
      - docs/details/networks.md
      - docs/details/pruning.md
      - docs/details/labels.md
      - docs/details/flower.md
      - ledger/contracts/README.md
  - Examples:
      - Air quality: examples/air/README.md
      - Solar cells: examples/defects/README.md
      - Spoken language: examples/speech/README.md
      - Written text: examples/text/README.md
      - Chest X-rays: examples/xrays/README.md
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
      - SECURITY.md
      - docs/development/design.md
      - docs/development/execution.md
      - docs/development/extending.md
      - docs/development/formats.md
      - docs/development/testing.md
