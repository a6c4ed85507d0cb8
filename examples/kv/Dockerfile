# Build it from the repository's root: docker build --file examples/kv/Dockerfile --tag kv-node:1.0 .
FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --locked --release -p quorate-example-kv -p quorate-admin --features quorate-admin/kv-redb

# The maintenance pod and the restore need a shell and the core utilities, and `kubectl cp` needs tar.
FROM debian:bookworm-slim
COPY --from=build /source/target/release/kv-node /source/target/release/quorate-admin /usr/local/bin/
USER 1000:1000
EXPOSE 7000 8080
# Without a shell in between, the node itself gets SIGTERM.
ENTRYPOINT ["kv-node"]
