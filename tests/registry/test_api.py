"""The REST API: its results, status codes and error codes."""

import json
from unittest.mock import Mock

import pytest

from barnabas.registry.api import Api
from barnabas.registry.errors import CannotStart
from barnabas.registry.logins import FixedLogins
from barnabas.registry.server import RegistryThread, bind
from tests.registry.calls import Calls, record

REQUIRED = json.dumps({"type": "record", "name": "R", "fields": [{"name": "n", "type": "int"}]})


def test_equal_schemas_share_an_id_and_versions_count_up(call: Calls) -> None:
    assert call.register("a", '{ "type" : "string" }', unknown={"field": 1}) == 1
    assert call.register("b%2Fc", '"string"') == 1
    assert call.register("a", '"bytes"') == 2
    assert call.register("a", '"string"') == 1
    assert call("GET /subjects/") == ["a", "b/c"]
    assert (
        call("GET /subjects?offset=1&limit=5") == call("GET /subjects?subjectPrefix=b") == ["b/c"]
    )
    assert call("GET /subjects/a/versions") == [1, 2]
    assert call("GET /schemas/ids/1") == {"schemaType": "AVRO", "schema": '"string"'}
    assert call("GET /schemas/ids/1/subjects") == ["a", "b/c"]
    assert call("GET /schemas/ids/2/versions") == [{"subject": "a", "version": 2}]
    assert call("GET /subjects/a/versions/-1/schema") == "bytes"
    found = {"subject": "a", "version": 1, "id": 1, "schema": '"string"'}
    assert call("POST /subjects/a", schema='{"type":"string"}') == found
    assert [each["id"] for each in call("GET /schemas?latestOnly=true")] == [2, 1]


def test_the_same_text_in_two_formats_has_two_ids_and_guids(call: Calls) -> None:
    text = '{"type":"string","x":1}'
    assert [call.register(t, text, schemaType=t) for t in ("AVRO", "JSON")] == [1, 2]
    guids = [call(f"GET /subjects/{t}/versions/1")["guid"] for t in ("AVRO", "JSON")]
    assert [call(f"GET /schemas/guids/{g}").get("schemaType") for g in guids] == ["AVRO", "JSON"]
    assert call(f"GET /schemas/guids/{guids[1]}/ids") == [{"context": ".", "id": 2}]


def test_error_codes(call: Calls) -> None:
    call.register("a", record())
    valid = {"schema": '"int"'}
    for code, line, body in [
        (40401, "GET /subjects/x/versions/1", {}),
        (40401, "POST /subjects/x", valid),
        (40402, "GET /subjects/a/versions/2", {}),
        (40402, "POST /compatibility/subjects/a/versions/2", valid),
        (40403, "GET /schemas/ids/9", {}),
        (40403, "POST /subjects/a", valid),
        (40405, "DELETE /subjects/a?permanent=true", {}),
        (40407, "DELETE /subjects/a/versions/1?permanent=true", {}),
        (40408, "GET /config/a", {}),
        (40409, "GET /mode/a", {}),
        (404, "GET /schemas/ids/x", {}),
        (405, "PUT /subjects", {}),
        (409, "POST /subjects/a/versions", valid),
        (422, "POST /subjects/a/versions", {"schema": {"type": "int"}}),
        (42201, "POST /subjects/a/versions", {"schema": "{"}),
        (42201, "POST /subjects/a/versions", {"other": 1}),
        (42201, "POST /subjects/a/versions", {**valid, "schemaType": "XML"}),
        (42201, "POST /subjects/b/versions", {**valid, "version": 7}),
        (42202, "GET /subjects/a/versions/0", {}),
        (42203, "PUT /config", {"compatibility": "SIDEWAYS"}),
        (42204, "PUT /mode", {"mode": "X"}),
        (42205, "PUT /mode", {"mode": "IMPORT"}),
        (42205, "POST /subjects/b/versions", {**valid, "id": 7}),
        (42208, "POST /subjects/a%00/versions", valid),
        (42208, "POST /subjects/:.__GLOBAL:a/versions", valid),
        (42209, "POST /subjects/b/versions", {"schema": record(doc="x" * 1_000_000)}),
        (42209, "POST /subjects/b/versions", {"schema": record(doc='"' * 400_000)}),
    ]:
        assert call.code(line, **body) == code, line
    assert call("GET /subjects") == ["a"]


def test_bad_bodies_and_media_types(call: Calls) -> None:
    for body in (b"{", b"\xff", b"[" * 100_000, b'{"schema":"\\ud800"}'):
        assert call.send("POST /subjects/a/versions", body)[0] == 400
    assert call.send("PUT /config", {}, Content_Type="text/html")[0] == 415
    assert call.send("GET /config", Accept="text/*")[0] == 406
    assert call.send("GET /config", Accept="text/html, *; q=.2")[0] == 200
    assert call.send("PUT /config", b'\xef\xbb\xbf{"compatibility":"none"}')[0] == 200
    assert call.send("PUT /config", {}, Origin="http://localhost:1")[0] == 403
    assert call.send("GET /config", Host="rebound.invalid")[0] == 403


def test_soft_and_permanent_deletion(call: Calls) -> None:
    assert [call.register("a", record(*"xyz"[:n])) for n in (1, 2, 3)] == [1, 2, 3]
    assert call("DELETE /subjects/a/versions/latest") == 3
    assert call.code("DELETE /subjects/a/versions/3") == 40406
    assert call("GET /subjects/a/versions/3?deleted=true")["deleted"] is True
    assert call("GET /schemas/ids/3/versions") == []
    assert call("DELETE /subjects/a") == [1, 2]
    assert call.code("DELETE /subjects/a") == 40404
    assert (call("GET /subjects"), call("GET /subjects?deleted=true")) == ([], ["a"])
    assert call.register("a", record("x")) == 1
    assert call("GET /subjects/a/versions") == [4]
    call.purge("a")
    assert call.code("GET /schemas/ids/3") == 40403
    assert call.register("a", '"int"') == 4
    assert call("GET /subjects/a/versions") == [1]


@pytest.mark.parametrize(
    ("level", "accepted"),
    [
        ("NONE", "abc"),
        ("BACKWARD", "ab"),
        ("BACKWARD_TRANSITIVE", "b"),
        ("FORWARD", "abc"),
        ("FORWARD_TRANSITIVE", "ac"),
        ("FULL", "ab"),
        ("FULL_TRANSITIVE", ""),
    ],
)
def test_each_compatibility_level_accepts_the_right_schemas(
    call: Calls, level: str, accepted: str
) -> None:
    def schema(*required: str) -> str:
        fields = [{"name": each, "type": "int"} for each in required]
        return json.dumps({"type": "record", "name": "R", "fields": fields})

    call.register("s", schema("p"))
    call.register("s", record("p", "q"))
    assert call("PUT /config/s", compatibility=level) == {"compatibility": level}
    candidates = {"a": schema("p", "q"), "b": schema(), "c": schema("p", "r")}
    line = "POST /compatibility/subjects/s/versions"
    passing = [
        name for name, text in candidates.items() if call(line, schema=text)["is_compatible"]
    ]
    assert "".join(passing) == accepted


def test_a_refusal_names_the_field_and_the_rule(call: Calls) -> None:
    call.register("a", record())
    _, error = call.send("POST /subjects/a/versions", {"schema": REQUIRED})
    assert "READER_FIELD_MISSING_DEFAULT_VALUE at R.n" in error["message"]
    found = call("POST /compatibility/subjects/a/versions/latest?verbose=true", schema=REQUIRED)
    assert found["messages"][0] in error["message"]


def test_references(call: Calls) -> None:
    call.register(":.c:inner", record("x", namespace="n"))
    outer = json.dumps({"type": "record", "name": "O", "fields": [{"name": "r", "type": "n.R"}]})
    references = [{"name": "n.R", "subject": "inner", "version": -1}]
    assert call.code("POST /subjects/outer/versions", schema=outer, references=references) == 42201
    assert call.register(":.c:outer", outer, references=references) == 2
    assert call("GET /contexts/.c/schemas/ids/2")["references"][0]["version"] == 1
    assert '"name":"x"' in call("GET /contexts/c/schemas/ids/2?format=resolved")["schema"]
    assert call("GET /subjects/:.c:inner/versions/1/referencedby") == [2]
    assert call.code("DELETE /subjects/:.c:inner") == 42206
    call("DELETE /subjects/:.c:outer")
    call("DELETE /subjects/:.c:inner")
    assert call.code("DELETE /subjects/:.c:inner?permanent=true") == 42206


def test_contexts_have_their_own_ids_and_settings(call: Calls) -> None:
    assert [call.register("a", '"int"'), call.register(":.c:a", '"long"')] == [1, 1]
    assert call("GET /schemas/ids/1?subject=:.c:a")["schema"] == '"long"'
    assert call("GET /subjects") == [":.c:a", "a"]
    assert call("GET /contexts/.c/subjects") == [":.c:a"]
    assert call("GET /contexts") == [".", ".c"]
    call("PUT /config", compatibility="NONE")
    call("PUT /config/:.__GLOBAL:", compatibility="FULL")
    levels = [call(f"GET /config/{s}?defaultToGlobal=true") for s in ("a", ":.c:a")]
    assert [each["compatibilityLevel"] for each in levels] == ["NONE", "FULL"]
    assert call.code("DELETE /contexts/.c") == 42211
    call.purge(":.c:a")
    call("DELETE /contexts/.c")
    assert call("GET /contexts") == ["."]
    assert call.register(":.c:a", '"int"') == 2


def test_modes_and_import(call: Calls) -> None:
    call("PUT /mode", mode="IMPORT")
    assert call.register("a", '{"type": "int"}', id=50, version=5) == 50
    assert call.register("a", '"int"', id=50, version=5) == 50
    assert call.register("a", '"string"', id=7, version=2) == 7
    for refused in ({"id": 50}, {"id": 51, "version": 5}, {}):
        assert call.code("POST /subjects/a/versions", schema='"null"', **refused) == 42205
    call("PUT /mode", mode="READONLY")
    assert call.register("a", '"int"') == 50
    assert call.code("POST /subjects/a/versions", schema='"long"') == 42205
    assert call.code("DELETE /subjects/a") == call.code("PUT /config", normalize=True) == 42205
    call("PUT /mode/a", mode="READWRITE")
    assert call.register("a", '"long"') == 51
    assert call("GET /subjects/a/versions") == [2, 5, 6]
    call("PUT /mode", mode="READONLY_OVERRIDE")
    assert call.code("DELETE /subjects/a") == 42205


def test_normalisation_and_aliases(call: Calls) -> None:
    one, other = '{"type":"int","b":1,"a":2}', '{"a":2,"type":"int","b":1}'
    assert call.register("a", one) != call.register("a", other)
    call("PUT /config/b", normalize=True)
    assert call.register("b", one) == call.register("b", other)
    call("PUT /config/c", alias="b")
    assert call("GET /subjects/c/versions/1")["subject"] == "b"


def test_metadata_and_rules_are_stored_merged_and_inherited(call: Calls) -> None:
    rules = {"domainRules": [{"name": "r", "kind": "CONDITION", "type": "CEL", "expr": "true"}]}
    call("PUT /config", defaultMetadata={"properties": {"owner": "x"}}, compatibilityGroup="major")
    first = call.register("a", record(), metadata={"properties": {"major": "1"}}, ruleSet=rules)
    second = call(f"GET /schemas/ids/{call.register('a', record('x'))}")
    assert second["metadata"] == {"properties": {"owner": "x", "major": "1"}}
    assert second["ruleSet"] == rules
    assert call.register("a", record()) == call("POST /subjects/a", schema=record())["id"] == first
    call.register("a", '"int"', metadata={"properties": {"major": "2"}})
    assert call("GET /subjects/a/metadata?key=major&value=1")["version"] == 2


def test_an_empty_rule_set_or_metadata_is_not_inherited(call: Calls) -> None:
    owner = {"properties": {"owner": "x"}}
    call.register("a", record(), metadata=owner, ruleSet={"domainRules": [{"name": "r"}]})
    second = call.register("a", record(), ruleSet={"domainRules": []})
    found = call(f"GET /schemas/ids/{second}")
    assert (found["metadata"], "ruleSet" in found) == (owner, False)
    assert call("POST /subjects/a/versions", metadata={}) == {"id": 3}
    assert call("POST /subjects/a", schema=record(), metadata=owner, ruleSet={})["id"] == second


def test_properties_are_strings_and_other_shapes_are_refused(call: Calls) -> None:
    call("PUT /config", compatibilityGroup="major", defaultMetadata={"properties": {"on": True}})
    call.register("a", '"int"', metadata={"properties": {"major": "1"}})
    assert call("GET /schemas/ids/1")["metadata"] == {"properties": {"on": "true", "major": "1"}}
    add = "POST /subjects/a/versions"
    assert call.code(add, schema='"string"', metadata={"properties": {"major": 1}}) == 409
    assert call.code(add, schema='"int"', metadata={"tags": {"a": "PII"}}) == 422
    assert call.code(add, schema='"int"', ruleSet={"domainRules": "r"}) == 422


def test_a_request_need_not_repeat_the_version_property(call: Calls) -> None:
    call.register("a", record(), metadata={"properties": {"confluent:version": "1", "o": "x"}})
    assert call.register("a", record()) == 1
    assert call("POST /subjects/a", schema=record(), metadata={"properties": {"o": "x"}})["id"] == 1
    assert call.register("a", record(), metadata={"properties": {"confluent:version": "2"}}) == 2


def test_every_route_needs_a_login() -> None:
    lines = [
        f"{method} {context}/{path.replace('*', '1')}"
        for path, methods in Api(Mock())._routes.items()
        for method in methods
        for context in ("", "/contexts/.other")
    ]
    assert "DELETE /subjects/1" in lines
    with RegistryThread(logins=FixedLogins({"ada": "w"}, {"bob": "r"})) as registry:
        for line in [*lines, "GET /metrics", "HEAD /subjects", "GET /nothing"]:
            for login in ("", "ada:r", "nobody:"):
                assert Calls(registry.url, login).send(line)[0] == 401, line
            if line.startswith(("PUT", "DELETE")):
                assert Calls(registry.url, "bob:r").code(line) == 40301, line


def test_logins() -> None:
    with RegistryThread(logins=FixedLogins({"ada": "w"}, {"bob": "r"})) as registry:
        assert Calls(registry.url, "ada:w").register("a", '"int"') == 1
        reader = Calls(registry.url, "bob:r")
        assert reader.register("a", '"int"') == 1
        assert reader.code("POST /subjects/a/versions", schema='"long"') == 40301
        assert reader.code("DELETE /subjects/a") == reader.code("PUT /mode", mode="X") == 40301
    with pytest.raises(CannotStart, match="needs a login"):
        bind("0.0.0.0", 0, has_logins=False)


def test_an_id_is_read_in_the_context_that_an_alias_leads_to(call: Calls) -> None:
    call("PUT /config/alias", alias=":.c:real")
    assert call.register("other", '"string"') == call.register("alias", '"int"') == 1
    assert call("GET /schemas/ids/1?subject=alias")["schema"] == '"int"'
    assert call("GET /schemas/ids/1")["schema"] == '"string"'
    (found,) = call("GET /schemas?aliases=true&subjectPrefix=al")
    assert (found["subject"], found["aliases"]) == (":.c:real", ["alias"])
    assert call("GET /schemas?subjectPrefix=al") == []


def test_schemas_are_listed_by_rule_type(call: Calls) -> None:
    call.register("plain", '"int"')
    for kind in ("CEL", "ENCRYPT"):
        call.register(kind, '"int"', ruleSet={"domainRules": [{"name": "r", "type": kind}]})
    assert [each["subject"] for each in call("GET /schemas?ruleType=CEL")] == ["CEL"]


@pytest.mark.parametrize("path", ["/subjects/a", "/subjects/a/versions/1"])
def test_settings_stay_until_the_permanent_deletion(call: Calls, path: str) -> None:
    call.register("a", '"int"')
    call("PUT /config/a", compatibility="FULL")
    call("PUT /mode/a", mode="READWRITE")
    call(f"DELETE {path}")
    assert call("GET /config/a") == {"compatibilityLevel": "FULL"}
    assert call("GET /mode/a") == {"mode": "READWRITE"}
    call(f"DELETE {path}?permanent=true")
    assert (call.code("GET /config/a"), call.code("GET /mode/a")) == (40408, 40409)


def test_the_modes_of_a_context_are_deleted_recursively(call: Calls) -> None:
    for subject in ("a", ":.c:a"):
        call(f"PUT /mode/{subject}", mode="READONLY")
    call("DELETE /mode/:.c:")
    assert call("GET /mode/:.c:a") == {"mode": "READONLY"}
    call("DELETE /mode/:.c:?recursive=true")
    assert call.code("GET /mode/:.c:a") == 40409
    assert call("GET /mode/a") == {"mode": "READONLY"}
