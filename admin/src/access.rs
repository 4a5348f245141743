//! Reports about users, roles, tokens and access keys.

use std::fmt::Display;

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::access::{self, AccessKeyId, Accounts, RoleAccount, TokenAccount, UserAccount};
use starling_proto::access::{AccessReply, NewToken, OidcLogin, WhoamiReply};

use crate::declaration::{Declaration, Declared, Right, Topic};
use crate::units::moment;

const USER_NAME: &str = "^[A-Za-z0-9._@+|-]{1,128}$";
const ROLE_NAME: &str = "^[a-z0-9][a-z0-9._-]*$";
const GRANT: &str = "^((read|write|list|settings)(:.+)?|metrics|operate|admin)$";
const TOKEN_ID: &str = "^[0-9a-f]{16}$";
const ACCESS_KEY_ID: &str = "^STAR[0-9A-F]{16}$";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Whoami")]
pub struct WhoamiReport {
    /// The name of the user; `null` without authentication.
    pub user: Option<String>,
    /// How the caller authenticated. `node` is the certificate of a node.
    #[schemars(extend("enum" = ["none", "node", "certificate", "password", "token", "oidc"]))]
    pub method: String,
    /// The roles of the user.
    #[schemars(inner(regex(pattern = ROLE_NAME)))]
    pub roles: Vec<String>,
    /// The permissions that these roles give.
    #[schemars(inner(regex(pattern = GRANT)))]
    pub grants: Vec<String>,
    /// Only for authentication with a JWT.
    #[schemars(with = "Oidc")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc: Option<Oidc>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Oidc {
    /// The issuer's name for the user, before any mapping (docs/guide/openid-connect.md).
    pub subject: String,
    /// One warning for each role in the JWT that grants no permission, and one if the roles claim is missing.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Users")]
pub struct UsersReport {
    /// All users, by name.
    pub users: Vec<User>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct User {
    /// The name of the user.
    #[schemars(regex(pattern = USER_NAME))]
    pub name: String,
    /// The roles of the user.
    #[schemars(inner(regex(pattern = ROLE_NAME)))]
    pub roles: Vec<String>,
    /// The user has a password.
    pub has_password: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Roles")]
pub struct RolesReport {
    /// All roles, by name.
    pub roles: Vec<Role>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Role {
    /// The name of the role.
    #[schemars(regex(pattern = ROLE_NAME))]
    pub name: String,
    /// Its permissions. After a colon comes a bucket, or a prefix with `*`.
    #[schemars(inner(regex(pattern = GRANT)))]
    pub grants: Vec<String>,
    /// The role exists in every cluster, and cannot be changed.
    pub built_in: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "Tokens")]
pub struct TokensReport {
    /// All tokens, without their secrets.
    pub tokens: Vec<Token>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Token {
    /// The id with which the token is revoked.
    #[schemars(regex(pattern = TOKEN_ID))]
    pub id: String,
    /// The user that the token authenticates.
    #[schemars(regex(pattern = USER_NAME))]
    pub user: String,
    /// When the token expires.
    #[schemars(extend("format" = "date-time"))]
    pub expires: String,
    /// The label that it was created with.
    pub label: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "AccessKeys")]
pub struct AccessKeysReport {
    /// All access keys, without their secrets.
    pub access_keys: Vec<AccessKey>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct AccessKey {
    /// The access key id.
    #[schemars(regex(pattern = ACCESS_KEY_ID))]
    pub id: String,
    /// The user that the access key authenticates.
    #[schemars(regex(pattern = USER_NAME))]
    pub user: String,
    /// When the access key expires.
    #[schemars(extend("format" = "date-time"))]
    pub expires: String,
    /// The label that it was created with.
    pub label: String,
}

/// A new access key that a majority of the members has stored.
#[derive(Serialize, JsonSchema)]
pub struct CreatedAccessKey {
    /// The value for `AWS_ACCESS_KEY_ID`.
    #[schemars(regex(pattern = ACCESS_KEY_ID))]
    pub id: String,
    /// The value for `AWS_SECRET_ACCESS_KEY`. It is never shown again.
    pub secret: String,
    /// When the access key expires.
    #[schemars(extend("format" = "date-time"))]
    pub expires: String,
    /// The members that have not confirmed the change yet.
    pub missing: Vec<String>,
}

/// The result of a change that a majority of the members has stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "AccessChange")]
pub struct ChangeReport {
    /// The new token of `token create`; `null` for all other changes.
    pub token: Option<CreatedToken>,
    /// The members that have not confirmed the change yet.
    pub missing: Vec<String>,
}

/// A new token.
#[derive(Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct CreatedToken {
    /// The id with which the token is revoked.
    #[schemars(regex(pattern = TOKEN_ID))]
    pub id: String,
    /// The secret. It is never shown again.
    pub token: String,
    /// When the token expires.
    #[schemars(extend("format" = "date-time"))]
    pub expires: String,
}

impl std::fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreatedToken").field("id", &self.id).field("expires", &self.expires).finish_non_exhaustive()
    }
}

impl Declared for WhoamiReport {
    const DECLARATION: Declaration =
        Declaration::new("whoami", "Show the caller and its permissions", Topic::Access, Right::Login)
            .command("whoami");
}

impl Declared for UsersReport {
    const DECLARATION: Declaration =
        Declaration::new("users", "List the users", Topic::Access, Right::Admin).command("user list");
}

impl Declared for RolesReport {
    const DECLARATION: Declaration =
        Declaration::new("roles", "List the roles", Topic::Access, Right::Admin).command("role list");
}

impl Declared for TokensReport {
    const DECLARATION: Declaration =
        Declaration::new("tokens", "List the tokens", Topic::Access, Right::Admin).command("token list");
}

impl Declared for AccessKeysReport {
    const DECLARATION: Declaration =
        Declaration::new("access-keys", "List the access keys", Topic::Access, Right::Admin).command("access-key list");
}

impl WhoamiReport {
    pub fn new(WhoamiReply { user, method, roles, grants }: WhoamiReply, oidc: Option<OidcLogin>) -> WhoamiReport {
        let oidc = oidc.map(|login| Oidc { subject: login.subject, warnings: login.warnings });
        WhoamiReport { user, method: method.as_str().to_owned(), roles: texts(roles), grants: texts(grants), oidc }
    }
}

impl From<&Accounts<access::Permission>> for UsersReport {
    fn from(accounts: &Accounts<access::Permission>) -> UsersReport {
        let user = |UserAccount { name, roles, has_password }: &UserAccount| User {
            name: name.to_string(),
            roles: texts(roles),
            has_password: *has_password,
        };
        UsersReport { users: accounts.users.iter().map(user).collect() }
    }
}

impl From<&Accounts<access::Permission>> for RolesReport {
    fn from(accounts: &Accounts<access::Permission>) -> RolesReport {
        let role = |RoleAccount { name, grants, is_built_in }: &RoleAccount<_>| Role {
            name: name.to_string(),
            grants: texts(grants),
            built_in: *is_built_in,
        };
        RolesReport { roles: accounts.roles.iter().map(role).collect() }
    }
}

impl From<&Accounts<access::Permission>> for TokensReport {
    fn from(accounts: &Accounts<access::Permission>) -> TokensReport {
        let token = |TokenAccount { id, user, expires, label }: &TokenAccount| Token {
            id: id.to_string(),
            user: user.to_string(),
            expires: moment(*expires),
            label: label.clone(),
        };
        let tokens = accounts.tokens.iter().filter(|token| AccessKeyId::of_token(token.id).is_none());
        TokensReport { tokens: tokens.map(token).collect() }
    }
}

impl From<&Accounts<access::Permission>> for AccessKeysReport {
    fn from(accounts: &Accounts<access::Permission>) -> AccessKeysReport {
        let key = |TokenAccount { id, user, expires, label }: &TokenAccount| {
            let id = AccessKeyId::of_token(*id)?.to_string();
            Some(AccessKey { id, user: user.to_string(), expires: moment(*expires), label: label.clone() })
        };
        AccessKeysReport { access_keys: accounts.tokens.iter().filter_map(key).collect() }
    }
}

impl CreatedAccessKey {
    /// None if the reply has no access key.
    pub fn of(reply: AccessReply) -> Option<CreatedAccessKey> {
        let NewToken { id, token, expires } = reply.token?;
        let (id, secret) = (AccessKeyId::of_token(id)?.to_string(), token.expose().to_owned());
        Some(CreatedAccessKey { id, secret, expires: moment(expires), missing: texts(reply.missing) })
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
