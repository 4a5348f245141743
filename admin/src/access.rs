//! Reports about users, roles and tokens.

use std::fmt::Display;

use serde::Serialize;
use starling_core::access::{Accounts, RoleAccount, TokenAccount, UserAccount};
use starling_proto::access::{AccessReply, NewToken, OidcLogin, Whoami};

use crate::units::moment;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct WhoamiReport {
    /// None for a caller without a login.
    pub user: Option<String>,
    pub method: String,
    pub roles: Vec<String>,
    pub grants: Vec<String>,
    /// Only for a login with a JWT.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc: Option<OidcLogin>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UsersReport {
    pub users: Vec<User>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct User {
    pub name: String,
    pub roles: Vec<String>,
    pub has_password: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RolesReport {
    pub roles: Vec<Role>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Role {
    pub name: String,
    pub grants: Vec<String>,
    pub built_in: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TokensReport {
    pub tokens: Vec<Token>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Token {
    pub id: String,
    pub user: String,
    pub expires: String,
    pub label: String,
}

/// The result of a change that a majority of the members has stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ChangeReport {
    pub token: Option<CreatedToken>,
    /// Members that have not confirmed the change yet.
    pub missing: Vec<String>,
}

/// The only place in which a token is ever shown.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct CreatedToken {
    pub id: String,
    pub token: String,
    pub expires: String,
}

impl std::fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreatedToken").field("id", &self.id).field("expires", &self.expires).finish_non_exhaustive()
    }
}

impl WhoamiReport {
    pub fn new(Whoami { user, method, roles, grants }: Whoami, oidc: Option<OidcLogin>) -> WhoamiReport {
        WhoamiReport { user, method: method.as_str().to_owned(), roles: texts(roles), grants: texts(grants), oidc }
    }
}

impl From<&Accounts> for UsersReport {
    fn from(accounts: &Accounts) -> UsersReport {
        let user = |UserAccount { name, roles, has_password }: &UserAccount| User {
            name: name.to_string(),
            roles: texts(roles),
            has_password: *has_password,
        };
        UsersReport { users: accounts.users.iter().map(user).collect() }
    }
}

impl From<&Accounts> for RolesReport {
    fn from(accounts: &Accounts) -> RolesReport {
        let role = |RoleAccount { name, grants, is_built_in }: &RoleAccount| Role {
            name: name.to_string(),
            grants: texts(grants),
            built_in: *is_built_in,
        };
        RolesReport { roles: accounts.roles.iter().map(role).collect() }
    }
}

impl From<&Accounts> for TokensReport {
    fn from(accounts: &Accounts) -> TokensReport {
        let token = |TokenAccount { id, user, expires, label }: &TokenAccount| Token {
            id: id.to_string(),
            user: user.to_string(),
            expires: moment(*expires),
            label: label.clone(),
        };
        TokensReport { tokens: accounts.tokens.iter().map(token).collect() }
    }
}

impl From<AccessReply> for ChangeReport {
    fn from(reply: AccessReply) -> ChangeReport {
        let token = reply.token.map(|NewToken { id, token, expires }| CreatedToken {
            id: id.to_string(),
            token: token.expose().to_owned(),
            expires: moment(expires),
        });
        ChangeReport { token, missing: texts(reply.missing) }
    }
}

fn texts(items: impl IntoIterator<Item: Display>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{json, to_value};
    use starling_core::access::TokenId;
    use starling_core::secret::Secret;
    use starling_core::wall::WallTime;

    use super::*;

    #[test]
    fn accounts_are_reported_by_name_and_in_the_words_of_the_command_line() {
        let (alice, shop) = ("alice".parse().unwrap(), "shop".parse().unwrap());
        let accounts = Accounts {
            users: vec![UserAccount { name: alice, roles: ["shop".parse().unwrap()].into(), has_password: true }],
            roles: vec![RoleAccount {
                name: shop,
                grants: ["read:shop-*".parse().unwrap()].into(),
                is_built_in: false,
            }],
            tokens: Vec::new(),
        };
        let users = json!({"users": [{"name": "alice", "roles": ["shop"], "has_password": true}]});
        assert_eq!(to_value(UsersReport::from(&accounts)).unwrap(), users);
        let roles = json!({"roles": [{"name": "shop", "grants": ["read:shop-*"], "built_in": false}]});
        assert_eq!(to_value(RolesReport::from(&accounts)).unwrap(), roles);
    }

    #[test]
    fn a_new_token_is_in_the_json_and_not_in_the_debug_text() {
        let token = Some(NewToken { id: TokenId(10), token: Secret::new("stl_hush"), expires: WallTime(0) });
        let report = ChangeReport::from(AccessReply { token, generation: None, missing: vec!["n3".parse().unwrap()] });
        let token = json!({"id": "000000000000000a", "token": "stl_hush", "expires": "1970-01-01T00:00:00.000Z"});
        assert_eq!(to_value(&report).unwrap(), json!({"token": token, "missing": ["n3"]}));
        assert!(!format!("{report:?}").contains("hush"));
    }
}
