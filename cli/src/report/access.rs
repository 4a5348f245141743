//! Users, roles, tokens, and the keys that the nodes share.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::access::{AccessKeysReport, ChangeReport, RolesReport, TokensReport, UsersReport, WhoamiReport};
use starling_admin::key_rotation::RotationReport;
use starling_core::access::TokenId;
use starling_core::name::NodeName;

use crate::output::{Page, Report, Table, Tone};
use crate::report::as_text;

/// A change of users, roles or tokens, with its description for people.
#[derive(Serialize)]
pub struct AccessChanged {
    #[serde(flatten)]
    pub change: ChangeReport,
    #[serde(skip)]
    pub done: String,
    #[serde(skip)]
    pub next: Option<String>,
}

/// `token create --file` writes the secret to a file, and prints this instead:
#[derive(Serialize, JsonSchema)]
pub struct SavedToken {
    /// The id with which the token is revoked.
    #[schemars(with = "String")]
    #[serde(serialize_with = "as_text")]
    pub id: TokenId,
    /// When the token expires.
    pub expires: String,
    /// The file that holds the secret.
    pub file: PathBuf,
    /// The members that have not confirmed the change yet.
    #[schemars(with = "Vec<String>")]
    pub missing: Vec<NodeName>,
}

impl Report for WhoamiReport {
    fn show(&self, page: &mut Page) {
        let Some(user) = &self.user else {
            return page.prose("not logged in: this node takes plain text from anybody, who may use all data");
        };
        let mut facts = vec![("user", user.clone()), ("login", self.method.clone())];
        facts.extend(self.oidc.iter().map(|oidc| ("subject", oidc.subject.clone())));
        facts.extend([("roles", or_dash(&self.roles)), ("grants", or_dash(&self.grants))]);
        page.facts(&facts);
        for warning in self.oidc.iter().flat_map(|oidc| &oidc.warnings) {
            page.labelled("note:", Tone::Warn, warning);
        }
    }
}

impl Report for UsersReport {
    fn show(&self, page: &mut Page) {
        Table::of(&self.users)
            .left("user", |user| Tone::Strong.cell(&user.name))
            .left("roles", |user| or_dash(&user.roles))
            .left("password", |user| if user.has_password { "yes" } else { "no" }.to_owned())
            .show(page);
    }
}

impl Report for RolesReport {
    fn show(&self, page: &mut Page) {
        Table::of(&self.roles)
            .left("role", |role| Tone::Strong.cell(&role.name))
            .left("grants", |role| or_dash(&role.grants))
            .left("", |role| Tone::Faint.cell(if role.built_in { "built in" } else { "" }))
            .show(page);
    }
}

impl Report for TokensReport {
    fn show(&self, page: &mut Page) {
        if self.tokens.is_empty() {
            return page.prose("there are no tokens: `starling token create USER --lifetime 30d` makes one");
        }
        Table::of(&self.tokens)
            .left("id", |token| Tone::Strong.cell(&token.id))
            .left("user", |token| token.user.clone())
            .left("expires", |token| token.expires.clone())
            .left("label", |token| token.label.clone())
            .show(page);
    }
}

impl Report for AccessKeysReport {
    fn show(&self, page: &mut Page) {
        if self.access_keys.is_empty() {
            return page.prose("there are no access keys: `starling access-key create USER --lifetime 365d` makes one");
        }
        Table::of(&self.access_keys)
            .left("id", |key| Tone::Strong.cell(&key.id))
            .left("user", |key| key.user.clone())
            .left("expires", |key| key.expires.clone())
            .left("label", |key| key.label.clone())
            .show(page);
    }
}

impl Report for AccessChanged {
    fn show(&self, page: &mut Page) {
        page.prose(&self.done);
        show_missing(&self.change.missing, page);
        if let Some(next) = &self.next {
            page.next(next);
        }
    }
}

impl Report for SavedToken {
    fn show(&self, page: &mut Page) {
        let SavedToken { id, expires, file, missing } = self;
        page.prose(format!("wrote the token {id} to {}; it expires at {expires}", file.display()));
        show_missing(missing, page);
        page.next(format!("`starling whoami --token-file {}` logs in with it", file.display()));
    }
}

impl Report for RotationReport {
    fn show(&self, page: &mut Page) {
        let RotationReport { purpose, in_use, accepted } = self;
        let older: Vec<String> = accepted.iter().filter(|key| *key != in_use).map(ToString::to_string).collect();
        page.prose(match older.as_slice() {
            [] => format!("all members use {purpose} {in_use}, and accept no other"),
            older => format!("all members use {purpose} {in_use}, and still accept {}", older.join(", ")),
        });
    }
}

/// None if all members have confirmed a change.
pub fn missing_remark(missing: &[impl ToString]) -> Option<String> {
    let names: Vec<String> = missing.iter().map(ToString::to_string).collect();
    let remark = || format!("not confirmed by {}: a node gets the change when it reaches the others", names.join(", "));
    (!names.is_empty()).then(remark)
}

fn show_missing(missing: &[impl ToString], page: &mut Page) {
    if let Some(remark) = missing_remark(missing) {
        page.labelled("note:", Tone::Warn, remark);
    }
}

fn or_dash(items: &[String]) -> String {
    if items.is_empty() { "-".to_owned() } else { items.join(", ") }
}

#[cfg(test)]
pub mod tests {
    use starling_admin::access::{CreatedAccessKey, Oidc};
    use starling_core::access::{AccessKeyId, Accounts, Permission, RoleAccount, TokenAccount, UserAccount};
    use starling_core::secret::Secret;
    use starling_core::wall::WallTime;
    use starling_proto::access::{AccessReply, LoginMethod, NewToken, WhoamiReply};

    use super::*;

    const ID: TokenId = TokenId(0x5f3c_9a1e_7b2d_4c60);
    const EXPIRES: WallTime = WallTime(1_793_614_272_000);

    pub fn accounts() -> Accounts<Permission> {
        let role = |name: &str, grants: &[&str], is_built_in| RoleAccount {
            name: name.parse().unwrap(),
            grants: grants.iter().map(|grant| grant.parse().unwrap()).collect(),
            is_built_in,
        };
        let name = "alice".parse().unwrap();
        Accounts {
            users: vec![UserAccount { name, roles: ["shop".parse().unwrap()].into(), has_password: true }],
            roles: vec![role("reader", &["read:*", "list:*"], true), role("shop", &["read:carts"], false)],
            tokens: vec![TokenAccount {
                id: ID,
                user: "alice".parse().unwrap(),
                expires: EXPIRES,
                label: "laptop".into(),
            }],
        }
    }

    pub fn whoami() -> WhoamiReport {
        let (roles, grants) = (["shop".parse().unwrap()].into(), vec!["read:carts".parse().unwrap()]);
        WhoamiReport::new(
            WhoamiReply { user: Some("alice".to_owned()), method: LoginMethod::Token, roles, grants },
            None,
        )
    }

    pub fn whoami_by_oidc() -> WhoamiReport {
        let warnings = vec![r#"the role "org:sales" is ignored: no rule of oidc_role_map matches it"#.to_owned()];
        let oidc = Some(Oidc { subject: "f:ldap:alice".to_owned(), warnings });
        WhoamiReport { method: "oidc".to_owned(), oidc, ..whoami() }
    }

    pub fn changed() -> AccessChanged {
        let change = ChangeReport { token: None, missing: vec!["n3".to_owned()] };
        AccessChanged { change, done: "removed the user alice".to_owned(), next: None }
    }

    pub fn created() -> ChangeReport {
        let token = Some(NewToken { id: ID, token: Secret::new("stl_…"), expires: EXPIRES });
        AccessReply { token, ..AccessReply::default() }.into()
    }

    pub fn access_keys() -> AccessKeysReport {
        let mut accounts = accounts();
        accounts.tokens[0].id = AccessKeyId::new(0x7b2d_4c60).token();
        AccessKeysReport::from(&accounts)
    }

    pub fn created_access_key() -> CreatedAccessKey {
        let key = access_keys().access_keys.remove(0);
        CreatedAccessKey { id: key.id, secret: "…".to_owned(), expires: key.expires, missing: Vec::new() }
    }

    pub fn saved() -> SavedToken {
        SavedToken {
            id: ID,
            expires: created().token.unwrap().expires,
            file: "alice.token".into(),
            missing: Vec::new(),
        }
    }

    pub fn rotated() -> RotationReport {
        RotationReport { purpose: "context key".to_owned(), in_use: 2, accepted: vec![1, 2] }
    }

    #[test]
    fn a_login_is_shown_with_its_rights() {
        assert_eq!(whoami().text(), "user    alice\nlogin   token\nroles   shop\ngrants  read:carts\n");
        assert!(WhoamiReport { user: None, ..whoami() }.text().starts_with("not logged in"));
    }

    #[test]
    fn built_in_roles_are_marked() {
        let expected = "role    grants\nreader  read:*, list:*  built in\nshop    read:carts\n";
        assert_eq!(RolesReport::from(&accounts()).text(), expected);
    }

    #[test]
    fn a_change_names_the_members_that_do_not_heed_it_yet() {
        assert!(changed().text().starts_with("removed the user alice\nnote: not confirmed by n3: "));
        assert!(!saved().text().contains("note:"));
    }

    #[test]
    fn a_rotation_says_whether_old_keys_still_work() {
        assert_eq!(rotated().text(), "all members use context key 2, and still accept 1\n");
        assert!(RotationReport { accepted: vec![2], ..rotated() }.text().ends_with("and accept no other\n"));
    }
}
