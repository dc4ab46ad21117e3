# The operator, static, in an otherwise empty image. From the repository's root:
#   docker build -f operator/Dockerfile -t REGISTRY/synod-operator:0.6.0 .
# How to renew the digest: docs/reference/remote-access.md. The compiler is that of rust-toolchain.toml, which rustup installs.
FROM rust:1.95-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1 AS build
WORKDIR /src
COPY . .
RUN target="$(uname -m)-unknown-linux-gnu" \
 && cargo build --profile operator --locked --target "$target" \
      --config "target.$target.rustflags=['-C','target-feature=+crt-static']" \
      -p synod-operator --bin synod-operator \
 && mkdir -p /image/bin \
 && cp "target/$target/operator/synod-operator" /image/bin/

FROM scratch
COPY --from=build /image /
ENV PATH=/bin
USER 65532:65532
ENTRYPOINT ["synod-operator"]
