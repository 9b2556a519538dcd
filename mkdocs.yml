# The documentation site: `tools/docs` builds it in site/. tools/docsite.py makes the pages that lie outside of docs/.
site_name: l2sync
site_description: Keeps directory trees identical on all hosts of an Ethernet segment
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
    - content.tooltips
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
  - abbr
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
      - What status shows: status.md
      - Events: events.md
      - Conflicts: conflicts.md
      - Ignoring files: ignoring.md
      - Locks, leaders and settings by majority: quorum.md
      - "The gate: HTTP for an agent": gate.md
      - Several segments: segments.md
      - The page for browsers: page.md
      - The HTTP API: api.md
      - Monitoring: monitoring/README.md
      - "Workloads: programs that run on one host": workloads.md
      - "Queues: messages for one host each": queues.md
      - "Hooks: run a command when a tree has changed": hooks.md
      - Compatibility with other programs: compatibility.md
      - What is kept identical: attributes.md
      - Performance: performance.md
      - The command, l2sync(1): manual/l2sync.1.md
      - The configuration, l2sync.toml(5): manual/l2sync.toml.5.md
      - Changelog: changelog.md
  - Glossary: glossary.md
  - Security:
      - Security: security.md
      - Attacking it: attacking.md
  - How it works:
      - Architecture: architecture.md
      - States: reference/states.md
      - Latency: latency.md
      - Map of the code: map.md
      - Protocol: protocol.md
      - Wide links: wide-links.md
      - The modtree: modtree.md
      - Models: model/README.md
      - Measurements: performance/
  - Contribute:
      - Contributing: contributing.md
      - Tests: tests.md
      - Testing beyond the suite: testing.md
  - Decisions:
      - By area: decisions/README.md
      - decisions/
