# docker build -t baton:0.8.0 --build-arg VERSION=0.8.0 -f deploy/Dockerfile .
# The data directory is /data. Every flag of `baton start` is also a variable: BATON_NAME, BATON_JOIN, …
# For a program of your own, build its package in place of ./cmd/baton.
FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION
RUN CGO_ENABLED=0 go build -trimpath -ldflags "-X main.version=$VERSION" -o /baton ./cmd/baton

FROM alpine:3
COPY --from=build /baton /usr/local/bin/baton
RUN install -d -o 10001 -g 10001 -m 700 /data
USER 10001:10001
ENV BATON_DATA=/data BATON_HTTP=127.0.0.1:7402
HEALTHCHECK --interval=5s --start-period=1m CMD wget -q -O /dev/null "http://127.0.0.1:${BATON_HTTP##*:}/readyz"
EXPOSE 7400/udp 7400/tcp 7401/tcp 7401/udp
ENTRYPOINT ["baton"]
CMD ["start"]
