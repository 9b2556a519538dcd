# The documentation site: `tools/docs` builds it in site/. tools/docsite.py makes the pages that lie outside of docs/.
site_name: l2sync
site_description: Keeps directory trees identical on all hosts of a cluster
docs_dir: docs
site_dir: site
exclude_docs: "/l2sync.*"
hooks: [tools/docsite.py]

theme:
  name: material
  font: false
  icon:
    logo: material/ethernet
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: teal
      toggle: {icon: material/weather-night, name: Dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: teal
      toggle: {icon: material/weather-sunny, name: Light}
  features:
    - content.code.copy
    - navigation.footer
    - navigation.tabs
    - navigation.top
    - search.highlight
    - search.suggest

plugins:
  - search

extra_css: [assets/site.css]
extra_javascript: [assets/mermaid.min.js]

markdown_extensions:
  - tables
  - toc: {permalink: true, toc_depth: 3}
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - {name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format ""}

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Home: index.md
  - Use:
      - getting-started.md
      - install.md
      - containers.md
      - automation.md
      - trees.md
      - upgrade.md
      - operations.md
      - troubleshooting.md
      - limits.md
      - status.md
      - conflicts.md
      - ignoring.md
      - partial-hosts.md
      - attributes.md
      - hooks.md
      - security.md
      - performance.md
      - changelog.md
  - Cluster services:
      - quorum.md
      - workloads.md
      - floating-address.md
      - queues.md
      - udp.md
      - segments.md
      - gate.md
      - api.md
      - monitoring/README.md
      - Foreign protocols: compat/
  - Reference:
      - reference/
      - glossary.md
  - Internals:
      - architecture.md
      - protocol.md
      - modtree.md
      - consensus.md
      - wide-links.md
      - model/README.md
  - Contribute:
      - contributing.md
      - testing.md
  - Decisions:
      - By area: decisions/README.md
      - decisions/
