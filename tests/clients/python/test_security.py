"""Permissions and tokens. Only the suite `secure` has a cluster for these tests, and a topic that nobody may use."""

import base64
import json
import os
import subprocess
import time

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer

from conftest import PATIENCE, connection, fresh, poll_records, send

pytestmark = pytest.mark.skipif("PRIVATE" not in os.environ, reason="needs a secured cluster")


def test_a_topic_without_permission_is_refused():
    error, _ = send(os.environ["PRIVATE"], [{"value": b"x"}])[0]
    assert error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED


def test_a_group_without_permission_is_refused(make_topic, make_consumer):
    consumer = make_consumer("private")
    consumer.subscribe([make_topic()])
    with pytest.raises(KafkaException) as refused:
        poll_records(consumer, 1)
    assert refused.value.args[0].code() == KafkaError.GROUP_AUTHORIZATION_FAILED


def signed_token(subject, expires):
    """A JSON Web Token of the issuer that the cluster trusts."""

    def encoded(part):
        return base64.urlsafe_b64encode(part).rstrip(b"=")

    claims = {"sub": subject, "iss": os.environ["TOKEN_ISSUER"], "aud": "millstream", "exp": expires}
    text = b".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "key"}, claims))
    command = ["openssl", "dgst", "-sha256", "-sign", os.environ["TOKEN_KEY"]]
    signature = subprocess.run(command, input=text, capture_output=True, check=True).stdout
    return (text + b"." + encoded(signature)).decode()


def test_a_token_logs_in():
    expires = int(time.time()) + 600
    token = signed_token("robot", expires)
    client = Producer(connection() | {"sasl.mechanisms": "OAUTHBEARER", "oauth_cb": lambda _: (token, expires)})
    reports = []
    client.produce(fresh(), b"x", on_delivery=lambda error, _: reports.append(error))
    client.flush(PATIENCE)
    assert reports == [None]
