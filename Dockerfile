# A node of Barnabas in place of the Kafka image of Apache, Confluent, Bitnami or wurstmeister. It takes
# their variables, volumes and scripts: docs/containers.md.
#
#   docker build -t barnabas .
#   docker run -p 9092:9092 -v barnabas:/var/lib/barnabas barnabas
#
# With the variables of Confluent's schema registry or Connect worker, it is that server instead.
# Its extras are pinned in requirements/image.txt.

# The full image has the C compiler for the kernels. The build tools stay in this stage.
FROM python:3.14 AS build
# `plain` builds a few minutes sooner, and gives a slower node.
ARG KERNELS=compiled
ENV PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_CACHE_DIR=1
WORKDIR /src
COPY requirements/run.txt requirements/image.txt requirements/
RUN python -m venv /opt/barnabas \
 && python -m venv --without-pip /opt/build \
 && /opt/barnabas/bin/pip install --require-hashes -r requirements/image.txt \
 && /opt/barnabas/bin/pip --python /opt/build install --no-compile --require-hashes -r requirements/run.txt
COPY pyproject.toml hatch_build.py hatch_metadata.py README.md LICENSE ./
COPY src src
RUN BARNABAS_KERNELS=$KERNELS /opt/build/bin/hatchling build --target wheel \
 && /opt/barnabas/bin/pip install --compile --no-deps dist/*.whl \
 && /opt/barnabas/bin/barnabas --version | grep "^kernels: $KERNELS"

FROM python:3.14-slim
# Health checks and init commands use these. They also expect sh to be bash, as in Confluent's image.
RUN apt-get update \
 && apt-get install -y --no-install-recommends curl net-tools netcat-openbsd procps wget \
 && rm -rf /var/lib/apt/lists/* \
 && ln -sf bash /bin/sh
COPY --from=build /opt/barnabas /opt/barnabas
ENV PATH=/opt/barnabas/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    BARNABAS_IN_IMAGE=1 \
    KAFKA_HOME=/opt/kafka \
    KAFKA_BARNABAS_METRICS_LISTENER=127.0.0.1:9404
# The base has no bytecode for the standard library, and the node's user could not store any.
# `scripts install` makes kafka-topics, kafka-broker-api-versions and the others, with and without .sh.
# Group 0 may write too: a service with `user: "1001"` runs in it.
RUN python -m compileall -q -j 0 -x '/(site-packages|tests?|idlelib|lib2to3)/' \
      "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')" \
 && groupadd --gid 1000 barnabas \
 && useradd --uid 1000 --gid 1000 --home-dir /var/lib/barnabas --no-create-home barnabas \
 && barnabas scripts install --cub /usr/bin /opt/kafka/bin /opt/bitnami/kafka/bin \
 && barnabas container install / \
 && set -- /var/lib/barnabas /var/lib/kafka /var/log/kafka /etc/kafka /etc/confluent /mnt/shared /home/appuser \
      /opt/kafka /opt/bitnami /bitnami /kafka /tmp/kafka-logs /tmp/kraft-combined-logs \
 && mkdir -p "$@" && chown -R 1000:0 "$@" && chmod -R g=u "$@"
# Numbers, because Kubernetes' runAsNonRoot cannot verify a name.
USER 1000:1000
# Without KAFKA_LOG_DIRS or another image's volume, the data goes to ./data.
WORKDIR /var/lib/barnabas
VOLUME /var/lib/barnabas
EXPOSE 9092
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=6s --start-period=60s --retries=3 \
  CMD ["barnabas", "container", "health"]
ENTRYPOINT ["barnabas", "container", "run", "--"]
