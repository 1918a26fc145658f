//! Calls servers through vaultrs, and prints one line for each call: its name, and "ok" or "error" with the reason.
//! A call succeeds only if its whole response has the declared types. See test_typed_clients.py.
use serde_json::{json, Value};
use std::collections::HashMap;
use vaultrs::api::identity::entity::requests::CreateEntityRequest;
use vaultrs::api::pki::requests::{GenerateCertificateRequest, GenerateRootRequest, SetRoleRequest};
use vaultrs::api::token::requests::CreateTokenRequest;
use vaultrs::auth::{approle, userpass};
use vaultrs::client::{VaultClient, VaultClientSettingsBuilder};
use vaultrs::identity::{entity, group};
use vaultrs::{kv1, kv2, pki, sys, token, transit};

/// Awaits and reports a call, and evaluates to its result as an `Option`.
macro_rules! call {
    ($call:expr) => {{
        let result = $call.await;
        let name = stringify!($call).replace('\n', " ");
        match &result {
            Ok(_) => println!("{name}\tok\t"),
            Err(error) => println!("{name}\terror\t{}", format!("{error:?}").replace('\n', " ")),
        }
        result.ok()
    }};
}

/// The arguments are an address and a root token for each server. An empty line follows each server's calls.
#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    for server in arguments.chunks(2) {
        let settings = VaultClientSettingsBuilder::default().address(&server[0]).token(&server[1]).build();
        let vault = &VaultClient::new(settings.unwrap()).unwrap();
        system(vault).await;
        secrets(vault).await;
        certificates(vault).await;
        tokens(vault).await;
        logins(vault).await;
        identities(vault).await;
        println!();
    }
}

async fn system(vault: &VaultClient) {
    call!(sys::health(vault));
    call!(sys::status(vault));
    call!(sys::mount::enable(vault, "kv", "kv", None));
    call!(sys::mount::enable(vault, "transit", "transit", None));
    call!(sys::mount::enable(vault, "pki", "pki", None));
    call!(sys::mount::list(vault));
    call!(sys::mount::get_configuration_of_a_secret_engine(vault, "pki"));
    call!(sys::auth::enable(vault, "approle", "approle", None));
    call!(sys::auth::enable(vault, "userpass", "userpass", None));
    call!(sys::auth::list(vault));
    call!(sys::policy::set(vault, "app", r#"path "kv/*" { capabilities = ["read"] }"#));
    call!(sys::policy::read(vault, "app"));
    call!(sys::policy::list(vault));
    call!(sys::tools::random(vault, None));
}

async fn secrets(vault: &VaultClient) {
    call!(kv1::set(vault, "kv", "a/b", &HashMap::from([("key", "value")])));
    call!(kv1::get_raw(vault, "kv", "a/b"));
    call!(kv1::list(vault, "kv", "a"));
    call!(kv2::set(vault, "secret", "typed/b", &json!({"key": "value"})));
    call!(kv2::read::<Value>(vault, "secret", "typed/b"));
    call!(kv2::list(vault, "secret", "typed"));
    call!(kv2::delete_latest(vault, "secret", "typed/b"));
    call!(kv2::read_metadata(vault, "secret", "typed/b"));
    call!(kv2::delete_metadata(vault, "secret", "typed/b"));
    call!(kv2::config::read(vault, "secret"));
    call!(transit::key::create(vault, "transit", "data", None));
    call!(transit::key::rotate(vault, "transit", "data"));
    call!(transit::key::read(vault, "transit", "data"));
    call!(transit::key::list(vault, "transit"));
    call!(transit::generate::hmac(vault, "transit", "data", "dGV4dA==", None));
    call!(transit::cache::read(vault, "transit"));
    if let Some(encrypted) = call!(transit::data::encrypt(vault, "transit", "data", "dGV4dA==", None)) {
        call!(transit::data::rewrap(vault, "transit", "data", &encrypted.ciphertext, None));
        call!(transit::data::decrypt(vault, "transit", "data", &encrypted.ciphertext, None));
    }
}

async fn certificates(vault: &VaultClient) {
    let (mut root, mut role) = (GenerateRootRequest::builder(), SetRoleRequest::builder());
    call!(pki::cert::ca::generate(vault, "pki", "internal", Some(root.common_name("Root").ttl("48h"))));
    call!(pki::role::set(vault, "pki", "any", Some(role.allow_any_name(true).ttl("1h"))));
    call!(pki::role::read(vault, "pki", "any"));
    let mut request = GenerateCertificateRequest::builder();
    if let Some(issued) = call!(pki::cert::generate(vault, "pki", "any", Some(request.common_name("a.example.test")))) {
        call!(pki::cert::read(vault, "pki", &issued.serial_number));
        call!(pki::cert::revoke(vault, "pki", &issued.serial_number));
    }
    call!(pki::cert::list(vault, "pki"));
    call!(pki::cert::crl::read_config(vault, "pki"));
    call!(pki::cert::crl::rotate(vault, "pki"));
    call!(pki::cert::urls::read(vault, "pki"));
    call!(pki::issuer::list(vault, "pki"));
    call!(pki::issuer::read(vault, "pki", None));
}

async fn tokens(vault: &VaultClient) {
    call!(token::lookup_self(vault));
    let mut request = CreateTokenRequest::builder();
    if let Some(created) = call!(token::new(vault, Some(request.policies(vec!["app".into()]).ttl("1h")))) {
        call!(token::lookup(vault, &created.client_token));
        call!(token::renew(vault, &created.client_token, None));
        call!(token::lookup_accessor(vault, &created.accessor));
        call!(token::revoke(vault, &created.client_token));
    }
    call!(token::role::set(vault, "web", None));
    call!(token::role::read(vault, "web"));
    call!(token::role::list(vault));
}

async fn logins(vault: &VaultClient) {
    call!(approle::role::set(vault, "approle", "web", None));
    call!(approle::role::read(vault, "approle", "web"));
    call!(approle::role::update_id(vault, "approle", "web", "web"));
    call!(approle::role::read_id(vault, "approle", "web"));
    if let Some(secret) = call!(approle::role::secret::generate(vault, "approle", "web", None)) {
        call!(approle::role::secret::read(vault, "approle", "web", &secret.secret_id));
        call!(approle::role::secret::read_accessor(vault, "approle", "web", &secret.secret_id_accessor));
        call!(approle::login(vault, "approle", "web", &secret.secret_id));
    }
    call!(userpass::user::set(vault, "userpass", "ada", "long-password", None));
    call!(userpass::user::read(vault, "userpass", "ada"));
    call!(userpass::login(vault, "userpass", "ada", "long-password"));
}

async fn identities(vault: &VaultClient) {
    let mut ada = CreateEntityRequest::builder();
    if let Some(created) = call!(entity::create(vault, Some(ada.name("ada")))) {
        call!(entity::read_by_id(vault, &created.id));
    }
    call!(entity::read_by_name(vault, "ada"));
    call!(entity::list_by_id(vault));
    if let Some(created) = call!(group::create(vault, None)) {
        call!(group::read_by_id(vault, &created.id));
        call!(group::read_by_name(vault, &created.name));
    }
    call!(group::list_by_id(vault));
}
