# One image for workers, control and the operator: `docker build -t raftduck .`, then `docker run raftduck worker --help`.
# DuckDB's library comes out of a package of PyPI (node/duckdb/build says how); where that cannot be had, it is compiled,
# which takes about 40 minutes on two cores. The cache mounts keep it either way.
#
# Two stages can be taken from elsewhere, so that a machine that has the binaries already, or cannot pull, builds the
# same image (tests/e2e/run does):
#   --build-arg BINARIES=prebuilt   takes bin/ and lib/ of the build context, as `cargo xtask package` packs them
#   --build-arg BASE=IMAGE          takes IMAGE: Debian with ca-certificates and libstdc++6
ARG BINARIES=build
ARG BASE=system

FROM rust:1.95-bookworm AS build
WORKDIR /src
# Slower to build than what developers use, and faster to run.
ENV CARGO_PROFILE_RELEASE_LTO=thin
RUN apt-get update \
    && apt-get install --yes --no-install-recommends python3-pip \
    && rm -rf /var/lib/apt/lists/*
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    RAFTDUCK_LIB_HOME= cargo build --release --locked --package raftduck --package raftduck-operator \
    && install -D --strip --target-directory=/out/bin target/release/raftduck target/release/raftduck-operator \
    && install -D --strip --target-directory=/out/lib "$(ldd target/release/raftduck | awk '/duckdb/ { print $3 }')"

FROM scratch AS prebuilt
COPY bin /out/bin
COPY lib /out/lib

FROM ${BINARIES} AS binaries

# Not older than any system on which prebuilt programs are made, since they need its C library.
FROM debian:trixie-slim AS system
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates libstdc++6 \
    && rm -rf /var/lib/apt/lists/*

# Of Debian only what the programs are linked to, and a few tools, for compose.yaml and for whoever looks into a container:
# all of it would be 80 MB more. dpkg's list says to scanners what is there.
FROM ${BASE} AS parts
COPY --from=binaries /out /out
WORKDIR /image
RUN mkdir -p etc tmp usr/bin usr/lib usr/lib64 var/lib/dpkg \
    && mkdir -p /volume/raftduck /volume/raftduck-exports /volume/raftduck-spill \
    && chmod 1777 tmp \
    && ln -s usr/bin usr/lib usr/lib64 . \
    && for tool in cat flock ls sh sleep; do cp --dereference "$(command -v $tool)" usr/bin; done \
    && ldd usr/bin/* /out/bin/* /out/lib/* | grep -oE '\s/lib\S+' | sort -u \
    | xargs cp --dereference --parents --target-directory=. \
    && cp --dereference --parents /etc/os-release /etc/ssl/certs/ca-certificates.crt . \
    && dpkg-query --status ca-certificates coreutils dash libc6 libcap2 libgcc-s1 libpcre2-8-0 libselinux1 libstdc++6 \
    util-linux >var/lib/dpkg/status \
    && echo 'hosts: files dns' >etc/nsswitch.conf \
    && echo 'raftduck:x:10001:10001::/var/lib/raftduck:/bin/sh' >etc/passwd \
    && echo 'raftduck:x:10001:' >etc/group

FROM scratch AS runtime
COPY --from=parts /image /
COPY --from=parts --chown=10001:10001 /volume /var/lib
# The programs look for DuckDB's library in ../lib. In a layer of its own, it is fetched once for many releases.
COPY --from=binaries /out/lib /usr/local/lib
COPY --from=binaries /out/bin /usr/local/bin
COPY LICENSE /usr/share/doc/raftduck/LICENSE
LABEL org.opencontainers.image.title="Raftduck" \
    org.opencontainers.image.description="An analytics database: DuckDB's SQL, every row on three volumes through Raft" \
    org.opencontainers.image.licenses="Apache-2.0"
ENV PATH=/usr/local/bin:/usr/bin
USER 10001
VOLUME /var/lib/raftduck
EXPOSE 8080 8081
HEALTHCHECK --interval=5s --timeout=5s --start-period=1m CMD ["raftduck", "health"]
ENTRYPOINT ["raftduck"]
CMD ["--help"]
