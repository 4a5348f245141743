//! Logins, users and keys.

use std::collections::BTreeSet;
use std::time::Duration;

use starling_core::access::{Access, AccessChange, ChangeId, Grant, TokenId, TokenRecord};
use starling_core::codec::encode;
use starling_core::ids::ClusterId;
use starling_core::keyring::{Generation, KeyPurpose, Keyring, SecretKey};
use starling_core::name::{RoleName, UserName};
use starling_core::secret::Secret;
use starling_core::wall::WallTime;
use starling_proto::access::{
    AccessCommand, AccessError, AccessReply, AccessRequest, ExportedAccounts, KeySummaries, LoginMethod, NewToken,
    OidcLogin, SecurityOffer, SecurityState, Whoami,
};
use starling_proto::conditions::{Protection, SecurityConditions};
use starling_proto::control::NodeStatus;
use starling_proto::login::{Denied, DeniedKind, Login};
use tarpc::ServerError;

use crate::control::status;
use crate::examples::text;
use crate::table::{Table, every};

const NOW: WallTime = WallTime(1_780_000_000_000);

pub fn add_rows(table: &mut Table) {
    add_logins(table);
    table.heading("AccessRequest");
    every!(table, AccessRequest {
        AddUser => request(),
        RemoveUser => AccessRequest::RemoveUser(alice()),
        SetPassword => AccessRequest::SetPassword { user: alice(), password: Some(secret()) },
        GrantRoles => AccessRequest::GrantRoles { user: alice(), roles: roles() },
        RevokeRoles => AccessRequest::RevokeRoles { user: alice(), roles: roles() },
        SetRole => AccessRequest::SetRole { role: shop(), grants: grants() },
        RemoveRole => AccessRequest::RemoveRole(shop()),
        CreateToken => AccessRequest::CreateToken { user: alice(), lifetime: Duration::from_secs(60), label: text() },
        RevokeToken => AccessRequest::RevokeToken(TokenId(7)),
        AddKey => AccessRequest::AddKey(KeyPurpose::Gossip),
        SwitchKey => AccessRequest::SwitchKey(KeyPurpose::Contexts, Generation(2)),
        RetireKeys => AccessRequest::RetireKeys(KeyPurpose::Gossip),
    });
    table.heading("AccessError");
    every!(table, AccessError {
        Invalid => AccessError::Invalid(text()),
        NotFound => AccessError::NotFound(text()),
        NoMajority => AccessError::NoMajority(text()),
        Unavailable => AccessError::Unavailable(text()),
    });
    table.heading("KeyPurpose");
    every!(table, KeyPurpose { Gossip => KeyPurpose::Gossip, Contexts => KeyPurpose::Contexts });
    table.heading("Grant");
    every!(table, Grant {
        Read => grant("read:carts"),
        Write => grant("write:shop-*"),
        List => grant("list:*"),
        Settings => grant("settings:carts"),
        Metrics => Grant::Metrics,
        Operate => Grant::Operate,
        Admin => Grant::Admin,
    });
    table.heading("counters of SecurityConditions");
    for protection in Protection::ALL {
        let conditions =
            SecurityConditions { protection, certificate_expires: Some(NOW), ..SecurityConditions::default() };
        table.row(protection.as_str(), &conditions.counters());
    }
    table.row("with troubles", &troubled().counters());
}

fn troubled() -> SecurityConditions {
    SecurityConditions { has_failed_reload: true, has_incomplete_accounts: true, ..SecurityConditions::default() }
}

fn add_logins(table: &mut Table) {
    table.heading("Login");
    every!(table, Login {
        Certificate => Login::Certificate,
        Password => Login::Password { user: alice(), password: secret() },
        Token => Login::Token(secret()),
    });
    table.row("Reply, accepted", &Ok::<(), Denied>(()));
    table.row("Reply, denied", &Err::<(), Denied>(Denied::new(DeniedKind::Throttled, text())));
    table.heading("DeniedKind");
    every!(table, DeniedKind {
        Unauthenticated => DeniedKind::Unauthenticated,
        Forbidden => DeniedKind::Forbidden,
        Throttled => DeniedKind::Throttled,
        NotReady => DeniedKind::NotReady,
    });
    table.heading("detail of a refused call");
    for kind in DeniedKind::ALL {
        table.row(&format!("{kind:?}"), &ServerError::from(Denied::new(kind, text())).detail);
    }
    table.heading("LoginMethod");
    every!(table, LoginMethod {
        None => LoginMethod::None,
        Node => LoginMethod::Node,
        Certificate => LoginMethod::Certificate,
        Password => LoginMethod::Password,
        Token => LoginMethod::Token,
        Oidc => LoginMethod::Oidc,
    });
}

#[test]
fn security_conditions_travel_among_the_counters() {
    assert_eq!(status().security(), None, "an earlier build reports none");
    let modes = Protection::ALL.into_iter().zip([None, None, Some(NOW), Some(NOW)]);
    let modes = modes.map(|(protection, certificate_expires)| SecurityConditions {
        protection,
        certificate_expires,
        ..SecurityConditions::default()
    });
    for conditions in modes.chain([troubled()]) {
        assert_eq!(NodeStatus { counters: conditions.counters(), ..status() }.security(), Some(conditions));
    }
}

#[test]
fn messages_show_no_secret() {
    assert_eq!(request().to_string(), "add user alice with the roles shop and a password");
    let password = AccessRequest::SetPassword { user: alice(), password: Some(secret()) };
    let login = Login::Password { user: alice(), password: secret() };
    let shown = format!("{password} {:?}", (&password, request(), reply(), state(), login, Login::Token(secret())));
    let shown = format!("{shown} {} {:?}", restore_user(), (restore_user(), exported_accounts()));
    assert!(!shown.contains(secret().expose()), "{shown}");
}

#[test]
fn a_command_has_the_bytes_of_its_frozen_view() {
    let requests = [
        request(),
        AccessRequest::RemoveUser(alice()),
        AccessRequest::SetPassword { user: alice(), password: Some(secret()) },
        AccessRequest::GrantRoles { user: alice(), roles: roles() },
        AccessRequest::RevokeRoles { user: alice(), roles: roles() },
        AccessRequest::SetRole { role: shop(), grants: grants() },
        AccessRequest::RemoveRole(shop()),
        AccessRequest::CreateToken { user: alice(), lifetime: Duration::from_secs(60), label: text() },
        AccessRequest::RevokeToken(TokenId(7)),
        AccessRequest::AddKey(KeyPurpose::Gossip),
        AccessRequest::SwitchKey(KeyPurpose::Contexts, Generation(2)),
        AccessRequest::RetireKeys(KeyPurpose::Gossip),
    ];
    for request in requests {
        assert_eq!(encode(&AccessCommand::from(request.clone())), encode(&request), "{request}");
    }
}

pub fn request() -> AccessRequest {
    AccessRequest::AddUser { user: alice(), roles: roles(), password: Some(secret()) }
}

pub fn add_user_reusing_name() -> AccessCommand {
    AccessCommand::AddUserReusingName { user: alice(), roles: roles(), password: Some(secret()) }
}

pub fn restore_user() -> AccessCommand {
    AccessCommand::RestoreUser { user: alice(), roles: roles(), password_hash: Some(secret()), replaces: true }
}

pub fn exported_accounts() -> ExportedAccounts {
    (state().access.accounts(), [(alice(), secret())].into())
}

pub fn reply() -> AccessReply {
    let token = NewToken { id: TokenId(7), token: secret(), expires: NOW };
    AccessReply { token: Some(token), generation: Some(Generation(2)), missing: vec!["n3".parse().unwrap()] }
}

pub fn whoami() -> Whoami {
    let grants = grants().into_iter().collect();
    Whoami { user: Some("alice".to_owned()), method: LoginMethod::Password, roles: roles(), grants }
}

pub fn oidc_login() -> OidcLogin {
    OidcLogin::new("a:b".to_owned(), vec!["why".to_owned()])
}

pub fn summaries() -> KeySummaries {
    KeySummaries { gossip: state().gossip_keys.summary(), contexts: state().context_keys.summary() }
}

pub fn offer(state: Option<SecurityState>) -> SecurityOffer {
    SecurityOffer { cluster_name: text(), cluster: Some(ClusterId(9)), checksum: [5; 32], state }
}

/// Has a removed user, a replaced password, and a token that has been swept.
pub fn state() -> SecurityState {
    let token = |id, expires| AccessChange::AddToken {
        id: TokenId(id),
        token: TokenRecord { user: alice(), hash: [3; 32], expires, label: text() },
    };
    let changes = [
        AccessChange::SetRole { role: shop(), grants: grants().into_iter().map(Into::into).collect() },
        AccessChange::AddUser { user: alice(), roles: roles(), password_hash: None },
        AccessChange::SetPassword { user: alice(), password_hash: Some(secret()) },
        AccessChange::AddUser { user: "bob".parse().unwrap(), roles: roles(), password_hash: None },
        AccessChange::RemoveUser("bob".parse().unwrap()),
        token(6, WallTime(1)),
        token(7, NOW),
    ];
    let mut access = Access::default();
    for (id, change) in (1..).zip(changes) {
        access.apply(change, ChangeId(id), NOW).unwrap();
    }
    let mut gossip_keys = Keyring::new(SecretKey([1; 32]), NOW);
    gossip_keys.add(SecretKey([2; 32]), NOW);
    SecurityState { access, gossip_keys, context_keys: Keyring::new(SecretKey([4; 32]), NOW) }
}

fn alice() -> UserName {
    "alice".parse().unwrap()
}

fn shop() -> RoleName {
    "shop".parse().unwrap()
}

fn roles() -> BTreeSet<RoleName> {
    [shop()].into()
}

fn grant(text: &str) -> Grant {
    text.parse().unwrap()
}

fn grants() -> BTreeSet<Grant> {
    [grant("read:carts"), Grant::Metrics].into()
}

fn secret() -> Secret {
    Secret::new("hunter2")
}
