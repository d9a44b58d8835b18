"""Bugs that let somebody in: logins, ACLs, and the guards of Connect and the registry."""

from tests.planted.bug import Bug

_AUTHORIZER = "server/authorization/standard_authorizer.py"
_ACLS = "tests/security/test_acls.py::"
_RULES = (f"{_ACLS}test_acls_allow_or_deny_each_operation",)
_CACHE = (f"{_ACLS}test_a_decision_does_not_depend_on_earlier_ones",)
_NODE = "tests/server/security/test_security.py::"
_WRONG_LOGIN = (f"{_NODE}test_a_wrong_setting_fails_at_once_with_its_cause",)
_SESSIONS = "tests/server/security/test_sessions.py::"
_CONNECT = ("tests/connect/test_safety.py::test_every_route_needs_a_login_or_a_workers_signature",)
_REGISTRY = ("tests/registry/test_api.py::test_every_route_needs_a_login",)
_PASSWORDS = "tests/web/test_password_check.py::"

BUGS = (
    Bug(
        "cached decisions ignore the host",
        "A client gets the decision that was made for another address.",
        _AUTHORIZER,
        """key = (principal, host, operation, resource_type, resource_name)
        allowed = self._decisions.get(key)
        if allowed is None:
            allowed = self._decide(*key)""",
        """key = (principal, operation, resource_type, resource_name)
        allowed = self._decisions.get(key)
        if allowed is None:
            allowed = self._decide(principal, host, *key[1:])""",
        _CACHE,
    ),
    Bug(
        "a removed ACL stays in force",
        "Cached decisions outlast a change of the ACLs.",
        _AUTHORIZER,
        "= acls, None\n        self._decisions.clear()",
        "= acls, None",
        _CACHE,
    ),
    Bug(
        "an allow wins over a deny",
        "A deny ACL counts only if no allow ACL was found before it.",
        _AUTHORIZER,
        "elif named:",
        "elif named and not allowed:",
        _RULES,
    ),
    Bug(
        "an ACL holds for every host",
        "An ACL's host is not compared with the client's address.",
        _AUTHORIZER,
        "if acl.host not in hosts:",
        "if False:",
        _RULES,
    ),
    Bug(
        "a resource with ACLs is open",
        "`allow.everyone.if.no.acl.found` also opens resources that have other users' ACLs.",
        _AUTHORIZER,
        "        if found:",
        "        if allowed:",
        (f"{_ACLS}test_only_a_resource_without_any_acl_is_open_to_everyone",),
    ),
    Bug(
        "everything is open during the start",
        "ACLs that are not loaded yet count as no ACLs.",
        _AUTHORIZER,
        "if self._acls is None:\n            return False\n        hosts =",
        "hosts =",
        (f"{_ACLS}test_before_the_acls_are_loaded_only_super_users_may_act",),
    ),
    Bug(
        "PLAIN takes any password",
        "A known user's password is not compared.",
        "security/sasl.py",
        "(*digests) or known is None",
        "(*digests) and known is None",
        _WRONG_LOGIN,
    ),
    Bug(
        "PLAIN ignores the authorization id",
        "A client that asks to act for another user is accepted.",
        "security/sasl.py",
        'if parts[0] not in (b"", parts[1]):',
        "if False:",
        (f"{_SESSIONS}test_a_user_cannot_act_for_another",),
    ),
    Bug(
        "SCRAM takes any proof",
        "The client's proof is not compared with the stored key.",
        "security/scram.py",
        "if not hmac.compare_digest(mechanism.digest(key), credential.stored_key):",
        "if False:",
        _WRONG_LOGIN,
    ),
    Bug(
        "a refused token logs in",
        "The client's acknowledgement of the refusal completes its OAuth login.",
        "security/sasl.py",
        "raise LoginFailed(self._refusal)",
        'self.done = True\n            return b""',
        ("tests/security/test_logins.py::test_no_reply_to_a_refused_token_completes_the_login",),
    ),
    Bug(
        "requests are served before the login",
        "A new connection on a secured listener is not restricted.",
        "server/security/session.py",
        "connection.restrict(security.login_frame_bytes)",
        "pass",
        (f"{_SESSIONS}test_nothing_is_served_before_a_login",),
    ),
    Bug(
        "a session never ends",
        "A connection is served after its login's lifetime.",
        "server/security/session.py",
        "        if self._expires:",
        "        if False:",
        (f"{_SESSIONS}test_a_session_ends_with_its_lifetime_unless_it_is_renewed",),
    ),
    Bug(
        "a session changes its user",
        "A connection may log in again as somebody else.",
        "server/security/session.py",
        "if self._logged_in and exchange.user !=",
        "if False and exchange.user !=",
        (f"{_SESSIONS}test_a_session_is_not_renewed_as_another_user",),
    ),
    Bug(
        "an unknown user needs no password",
        "An empty password matches that of a user who does not exist.",
        "security/basic_auth.py",
        "if expected is not None and matches",
        "if matches",
        _REGISTRY,
    ),
    Bug(
        "restarting a task needs no login",
        "Every route that begins like one of the workers' own is let through.",
        "connect/rest/guard.py",
        "_SIGNED.fullmatch",
        "_SIGNED.match",
        _CONNECT,
        "restart",
    ),
    Bug(
        "fencing needs no signature",
        "One of the workers' own routes checks neither a login nor a signature.",
        "connect/rest/app.py",
        "await self._check_signature(call)\n        if (",
        "if (",
        _CONNECT,
        "fence",
    ),
    Bug(
        "the registry is read without a login",
        "Only changes need a login.",
        "web/guard.py",
        "if policy.logins is None or policy.needs_no_login(method, path):",
        'if policy.logins is None or method == "GET":',
        _REGISTRY,
    ),
    Bug(
        "a reader deletes schemas",
        "DELETE does not need the right to write.",
        "registry/api.py",
        'if request.method in ("PUT", "DELETE"):',
        'if request.method == "PUT":',
        _REGISTRY,
    ),
    Bug(
        "a password that was just set is refused",
        "A request takes the refusal of an attempt that began before it arrived.",
        "web/logins.py",
        "if result is not None or is_fresh:",
        "if result is not None or attempt:",
        (f"{_PASSWORDS}test_a_password_that_is_right_during_a_request_is_accepted",),
    ),
    Bug(
        "requests with an old password pile up",
        "A flood with one refused login is never answered from its last refusal.",
        "web/logins.py",
        "attempt.waiting >= _MAX_WAITING",
        "attempt.waiting < 0",
        (
            f"{_PASSWORDS}test_a_flood_with_an_old_password_is_refused_at_once_and_ends_when_it_is_right",
        ),
    ),
)
