# The agent's image, built from this checkout: docker build -t localhost/l2sync .
# docs/containers.md says how to run it.
ARG BASE=python:3.14-slim-bookworm

FROM ${BASE} AS runtime
RUN apt-get update \
    && apt-get install -y --no-install-recommends libisal2 libssl3 \
    && rm -rf /var/lib/apt/lists/*

FROM runtime AS build
# git is for the commit in `l2sync version`.
RUN apt-get update \
    && apt-get install -y --no-install-recommends \
        ca-certificates gcc git libc6-dev libisal-dev libssl-dev
WORKDIR /src
COPY requirements.lock .
RUN python3 -m venv /opt/l2sync \
    && /opt/l2sync/bin/pip install --no-cache-dir --require-hashes -r requirements.lock
COPY . .
RUN /opt/l2sync/bin/pip install --no-cache-dir --no-deps --no-build-isolation . \
    && /opt/l2sync/bin/pip uninstall -y pip setuptools

FROM runtime
COPY --from=build /opt/l2sync /opt/l2sync
# setup.py goes on without the C module if it can't be built.
RUN /opt/l2sync/bin/python -c "import l2sync.native._compiled" \
    && ln -s /opt/l2sync/bin/l2sync /usr/bin/l2sync \
    && mkdir -m 700 /var/lib/l2sync
ENV LANG=C.UTF-8
EXPOSE 5560/udp
VOLUME /var/lib/l2sync
ENTRYPOINT ["/usr/bin/l2sync"]
CMD ["run"]
