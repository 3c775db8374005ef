# The image contains the three binaries, the root CA certificates, and in /licenses the licenses of the linked code:
#
#   docker build -t notifyq --build-arg VERSION=$(git describe --tags --always --dirty) .
#   docker run --rm notifyq /notifyq-worker -help
#
# Docker needs BuildKit, the default since Docker 23. For Buildah and Podman, see deploy/README.md.
# The image has no PostgreSQL server for -dev.

ARG GO_VERSION=1.27
# Releases set this to "prebuilt", so that the image has the same binaries as the archives. The build context must then
# contain the binaries, and the directory that ".ci/licenses licenses" writes.
ARG BINARIES=source

FROM --platform=$BUILDPLATFORM golang:${GO_VERSION}-trixie AS source
WORKDIR /src
COPY . .
ARG VERSION=devel
ARG TARGETOS
ARG TARGETARCH
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH \
    go build -trimpath -buildvcs=false \
    -ldflags="-s -w -X github.com/notifyq/notifyq/internal/base/buildinfo.version=$VERSION" \
    -o /out/ ./cmd/notifyq-api ./cmd/notifyq-worker ./cmd/notifyq && \
    GOOS=$TARGETOS GOARCH=$TARGETARCH sh .ci/licenses /out/licenses

FROM --platform=$BUILDPLATFORM golang:${GO_VERSION}-trixie AS prebuilt
COPY notifyq-api notifyq-worker notifyq /out/
COPY licenses /out/licenses

FROM ${BINARIES} AS build

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /out/ /
ARG VERSION=devel
LABEL org.opencontainers.image.title="notifyq" \
      org.opencontainers.image.description="A notification queue on PostgreSQL: notifyq-api and notifyq-worker" \
      org.opencontainers.image.source="https://github.com/notifyq/notifyq" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="$VERSION"

# Loopback is unreachable from outside the container. On 0.0.0.0, the API requires an API key.
ENV HOST=0.0.0.0
EXPOSE 3000

# A numeric ID lets Kubernetes verify that the user is not root.
USER 65532:65532

# Allow at least WORKER_SHUTDOWN_TIMEOUT_MS plus 5 s for shutdown, for example with docker stop -t 20.
STOPSIGNAL SIGTERM

# The check uses HOST and PORT, so it works for both servers. It uses /livez because a restart does not fix a database
# outage.
HEALTHCHECK --interval=10s --timeout=4s --start-period=5s --retries=3 CMD ["/notifyq-api", "healthcheck", "/livez"]

# The exec form delivers signals directly to the binary.
CMD ["/notifyq-api"]
