# A Starling node, and `starling` to administer it with. Nothing here needs BuildKit.
#
#   docker build -t starling .        compiles RocksDB, once: about 14 CPU-minutes
#
# Where no image registry can be reached, `scripts/base-images` makes the two images that this begins with.

FROM debian:bookworm-slim AS runtime
# The public CAs are for OpenID issuers and trace collectors.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
# With a home, where `starling` keeps its history, and how far an import is. A new volume inherits the mode of the data
# directory, so a container with any uid can use it. The node's own files are private.
RUN useradd --uid 7401 --user-group --create-home --shell /usr/sbin/nologin starling \
    && install -d -o starling -g starling -m 1777 /var/lib/starling
# Each node needs a name of its own (STARLING_NAME), and others have to know where it is (STARLING_ADVERTISE, STARLING_SEEDS).
# It also needs certificates (STARLING_CERTS_DIR), or STARLING_TLS=off on a trusted network.
ENV STARLING_DATA_DIR=/var/lib/starling \
    STARLING_LISTEN=0.0.0.0:7401 \
    STARLING_HTTP_LISTEN=0.0.0.0:7480 \
    STARLING_NODES=127.0.0.1:7401
VOLUME /var/lib/starling
EXPOSE 7401/tcp 7401/udp 7480/tcp
# It ends what it has begun: give it 30 s before it is killed (`docker stop -t 30`).
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 \
    CMD ["starling-node", "probe"]
ENTRYPOINT ["starling-node"]

FROM rust:1.100-slim-bookworm AS builder
RUN apt-get update \
    && apt-get install -y --no-install-recommends g++ make libclang-dev \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
# By itself, so that a change of the sources does not compile it again.
COPY Cargo.lock ./
COPY scripts/rocksdb scripts/
RUN mkdir .cargo && scripts/rocksdb --source
COPY . .
# For `--version`. The build context has no git history.
ARG STARLING_COMMIT
RUN cargo build --release --locked --package starling-cli --package starling-node \
    && install -D -s -t /out target/release/starling-node target/release/starling

FROM runtime
COPY --from=builder /out/ /usr/local/bin/
# A number, because Kubernetes cannot check a name for `runAsNonRoot`.
USER 7401
