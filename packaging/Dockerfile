# Build this in the directory that `make package` fills.
FROM debian:bookworm-slim
COPY redoubt_*.deb /tmp/
# Kubernetes knows users by number.
RUN groupadd --system --gid 999 redoubt \
    && useradd --system --uid 999 --gid 999 --home-dir /var/lib/redoubt --shell /usr/sbin/nologin redoubt \
    && apt-get update \
    && apt-get install --yes --no-install-recommends /tmp/redoubt_*.deb ca-certificates postgresql-client xz-utils zstd \
    && rm -rf /tmp/redoubt_*.deb /var/lib/apt/lists/*
COPY container-start /usr/local/bin/
USER redoubt
ENV PGDATA=/var/lib/redoubt/data
VOLUME /var/lib/redoubt
EXPOSE 5432
# Initial scripts, recovery and migrations come before the port opens. The first success ends the start period.
HEALTHCHECK --interval=5s --start-period=1h CMD ["pg_isready", "-h", "127.0.0.1", "-U", "postgres"]
ENTRYPOINT ["container-start"]
CMD ["--listen", "0.0.0.0"]
