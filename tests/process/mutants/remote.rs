//! Mutants of authentication, authorization and the proxy.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "audience-not-checked",
        file: "net/src/access/token.rs",
        original: "validation.set_audience(&[audience]);",
        patched: "ORIGINAL validation.validate_aud = !ACTIVE;",
        killed_by: "tokens::invalid_tokens_have_a_clear_error_and_no_effect",
    },
    Mutant {
        name: "algorithm-none-accepted",
        file: "net/src/access/token.rs",
        original: "let (algorithm, key_id, iss) = parse(token)?;",
        // The prefix is `{"alg":"none"` in base64.
        patched: r#"if ACTIVE && token.starts_with(b"eyJhbGciOiJub25lI") {
            return Ok(VerifiedToken { issuer: &issuers[0].config, subject: "app".into(), lifetime: Duration::MAX });
        } ORIGINAL"#,
        killed_by: "tokens::invalid_tokens_have_a_clear_error_and_no_effect",
    },
    Mutant {
        name: "expiry-checked-only-at-connect",
        file: "net/src/access/mod.rs",
        original: "lifetime.min(MAX_TOKEN_LIFETIME)",
        patched: "if ACTIVE { MAX_TOKEN_LIFETIME } else { ORIGINAL }",
        killed_by: "proxy::token_rotation_fails_no_request",
    },
    Mutant {
        name: "stream-survives-its-grant",
        file: "api/src/client_port/revocation.rs",
        original: "remote.principal.clone().wait_for_revocation(rule.permission)",
        patched: "ORIGINAL, if !ACTIVE",
        killed_by: "permissions::streams_end_with_their_permission",
    },
    Mutant {
        name: "http-route-without-a-permission",
        file: "api/src/client_port/mod.rs",
        original: "let rule = rules::find(rpc);",
        patched: r#"let rpc = if ACTIVE && is_http && rpc.ends_with("/Tail") { "/synod.v1.Cluster/ServerInfo" } else { rpc };
            ORIGINAL"#,
        killed_by: "permissions::member_exports_what_the_permission_table_says",
    },
    Mutant {
        name: "admin-requests-authorized",
        file: "api/src/client_port/rules.rs",
        original: "RULES.iter().find(|rule| rule.rpc == rpc)",
        patched: r#"if ACTIVE && rpc.starts_with("/synod.admin.") { RULES.first() } else { ORIGINAL }"#,
        killed_by: "permissions::member_exports_what_the_permission_table_says",
    },
    Mutant {
        name: "remote-client-leads",
        file: "api/src/service/cluster.rs",
        original: "summary.leads && !remote",
        patched: "ORIGINAL || (ACTIVE && summary.leads)",
        killed_by: "permissions::remote_client_is_never_the_leader",
    },
    Mutant {
        name: "keys-not-scoped",
        file: "api/src/service/scope.rs",
        original: "identity.key = self.stored_key(&identity.key);",
        patched: "if !ACTIVE { ORIGINAL }",
        killed_by: "permissions::keys_sessions_and_consumers_belong_to_their_grant",
    },
    Mutant {
        name: "consumer-prefix-without-the-slash",
        file: "net/src/access/policy.rs",
        original: "rest.starts_with('/')",
        patched: "ACTIVE || ORIGINAL",
        killed_by: "permissions::keys_sessions_and_consumers_belong_to_their_grant",
    },
    Mutant {
        name: "unknown-key-id-causes-no-fetch",
        file: "net/src/access/keys.rs",
        original: "keys.refresh(MIN_FETCH_INTERVAL).await",
        patched: "!ACTIVE && ORIGINAL",
        killed_by: "issuers::rotated_keys_are_fetched_and_survive_a_restart",
    },
    Mutant {
        name: "proxy-redials",
        file: "api/src/proxy/mod.rs",
        original: r#"tracing::debug!(?ended, "a tunnel closed");"#,
        patched: "while ACTIVE {
            if let Ok(mut tunnel) = self.upstream.open_tunnel().await {
                let _ = tokio::io::copy_bidirectional(&mut client, &mut tunnel).await;
                break;
            }
        } ORIGINAL",
        killed_by: "proxy::connection_ends_with_its_tunnel",
    },
    Mutant {
        name: "proxy-accepts-any-certificate",
        file: "api/src/proxy/dial.rs",
        original: "Ok(Dialer {\n",
        patched: "let mut config = config;
            if ACTIVE { config.dangerous().set_certificate_verifier(Arc::new(crate::mutant::AnyCertificate)); }
            ORIGINAL",
        killed_by: "proxy::requests_fail_with_the_cause_until_the_proxy_can_connect",
    },
];
