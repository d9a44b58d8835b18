"""A node with TLS and logins, and its clients."""

import asyncio
import time

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa

from barnabas import (
    Consumer,
    Producer,
    sync,
)
from barnabas.host.credentials.certificates import issue, make_authority

CA = make_authority("test CA")
NODE = issue(CA, "node", ["127.0.0.1"])
PASSWORD = "s3cret ²,=pass"
USERS = f'PlainLoginModule required user_admin="{PASSWORD}" user_alice="{PASSWORD}";'
SIGNER = rsa.generate_private_key(65537, 2048)


def node(protocol, **more):
    return {
        "listener.security.protocol.map": f"PLAINTEXT:{protocol},CONTROLLER:PLAINTEXT",
        "ssl.keystore.key": NODE.key,
        "ssl.keystore.certificate.chain": NODE.certificate,
        "ssl.truststore.certificates": CA.certificate,
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        "listener.name.plaintext.plain.sasl.jaas.config": USERS,
        "connection.failed.authentication.delay.ms": 1,
        **{name.replace("_", "."): value for name, value in more.items()},
    }


def client(broker, user="admin", **more):
    return {
        "bootstrap.servers": broker.bootstrap_servers,
        "security.protocol": "SASL_SSL",
        "ssl.ca.pem": CA.certificate,
        "sasl.mechanism": "PLAIN",
        "sasl.username": user,
        "sasl.password": PASSWORD,
        **{name.replace("_", "."): value for name, value in more.items()},
    }


def token(subject="alice", key=SIGNER, life=600, **claims):
    now = int(time.time())
    claims = {"sub": subject, "iss": "idp", "aud": "kafka", "iat": now, "exp": now + life, **claims}
    return jwt.encode(
        claims, key and jwt.Key.load(key, "RS256"), "RS256" if key else "none", {"kid": "one"}
    )


def round_trip(settings, topic, values):
    async def scenario():
        async with Producer(settings) as producer:
            await (await producer.send_many(topic, values))
        found = []
        async with Consumer(settings, auto_offset_reset="earliest") as consumer:
            await consumer.assign([(topic, 0)])
            async for event in consumer:
                found.append(event.value)
                if len(found) == len(values):
                    break
        return found

    return asyncio.run(scenario())


def connect(settings):
    with sync.Admin(settings) as admin:
        return admin.list_topics()


def is_closed(sock):
    try:
        return sock.recv(1) == b""
    except ConnectionResetError:
        return True
