# Builds the image of one member by compiling, and copying the result into an empty image.
#
# `docker compose up` builds all stages and pulls the Rust image. `make image` compiles on the host,
# leaves the first stage out and pulls nothing. The container takes the environment variables of
# ZooKeeper's official image.
FROM rust:1.95-bookworm AS build
WORKDIR /corral
# The most compilers at a time. Fewer run if the memory does not hold them.
ARG CARGO_BUILD_JOBS
# Downloads come first, so that a failed one does not repeat the compilation.
COPY deploy/build/prerequisites.sh deploy/build/jobs.sh deploy/build/
RUN deploy/build/prerequisites.sh build image notices
COPY . .
RUN cargo fetch --locked
RUN make build
RUN deploy/docker/context.sh

# corral:drop-in starts as root, so that it can give mounted directories to its user. It has no
# health check, because Swarm lets the members find each other only when they are healthy.
FROM scratch AS drop-in
COPY --from=build /corral/deploy/docker/context/files/ /
# Where manifests for this and other images mount volumes. A new volume takes the directory's owner.
# OpenShift runs a container as an arbitrary user of the group 0.
COPY --from=build --chown=1000:0 /corral/deploy/docker/context/volumes/ /
# Each `corral` that root starts continues as this user.
ENV CORRAL_RUN_AS=1000
VOLUME ["/data", "/datalog"]
EXPOSE 2181 2888
STOPSIGNAL SIGTERM
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["serve"]

# corral:latest
FROM drop-in
USER 1000:1000
HEALTHCHECK --interval=5s --timeout=3s --start-period=10s --retries=5 CMD ["/corral", "health"]
