# syntax=docker/dockerfile:1
#
# docker build -f deploy/Dockerfile --build-arg VERSION="$(git describe --always)" -t outbox .
FROM --platform=$BUILDPLATFORM golang:1.27-alpine AS build
WORKDIR /src
# The modules first: they change less often than the source, and are a layer of their own.
COPY cmd/outbox/go.mod cmd/outbox/go.sum ./
# A release also requires our own modules, which come from the context instead.
RUN sed -i '/outbox\/outbox[^ ]* v/d' go.mod && go mod download
COPY . .
ARG TARGETOS
ARG TARGETARCH
ARG VERSION
RUN CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH go build -trimpath -ldflags "-s -w -X github.com/outbox/outbox/internal/lib/release.stamp=$VERSION" -o /out/outbox ./cmd/outbox

# The binary is static and contains the time zones. It needs only the CA certificates, to verify
# HTTPS sinks and the database.
FROM scratch
ARG VERSION
LABEL org.opencontainers.image.title="outbox" \
      org.opencontainers.image.description="A transactional outbox for PostgreSQL" \
      org.opencontainers.image.source="https://github.com/outbox/outbox" \
      org.opencontainers.image.licenses="MIT" \
      org.opencontainers.image.version="$VERSION"
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /out/outbox /outbox
# A number, since Kubernetes's runAsNonRoot cannot look up a name.
USER 65532:65532
ENTRYPOINT ["/outbox"]
