//! Serves protocol 1, which the clients of 227e1fb and 5c3b54d speak, by calling today's services.

pub(super) mod control;
pub(super) mod data;
pub(super) mod plain_text;
