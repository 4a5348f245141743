//! `put_many`, `get_many` and `import` in the Rust client and the CLI.
