# Build this in the folder `operator` of the directory that `make package` fills.
FROM debian:bookworm-slim
COPY redoubt-operator /usr/bin/
COPY doc /usr/share/doc/redoubt-operator
USER 999:999
ENTRYPOINT ["redoubt-operator"]
