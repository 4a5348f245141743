//! Lines that are PartiQL statements. The shell must not remove their quotes, or `'ann'` would become an attribute.

/// The name of a table or an index that the user is typing in a statement.
#[derive(Debug, PartialEq, Eq)]
pub struct Slot<'a> {
    /// The table whose index is wanted. None if a table is wanted.
    pub table: Option<&'a str>,
    /// The beginning of the name, without its quote.
    pub word: &'a str,
    /// The start of the name in the line, with its quote.
    pub start: usize,
}

/// The statement, if the line is one, with or without `sql` before it.
pub fn statement_in(line: &str) -> Option<&str> {
    let line = after_word(line, "starling").unwrap_or(line).trim_start();
    let (statement, is_explicit) = after_word(line, "sql").map_or((line, false), |rest| (rest, true));
    // `delete from KEY` deletes a key of the bucket `from`.
    let is_delete = after_word(statement, "delete").and_then(|rest| after_word(rest, "from")).is_some_and(|rest| {
        is_explicit
            || !statement.starts_with("delete")
            || rest.split_whitespace().any(|word| word.eq_ignore_ascii_case("where"))
    });
    let has_verb = ["select", "insert", "update"].iter().any(|verb| after_word(statement, verb).is_some());
    (is_delete || has_verb).then_some(statement)
}

/// The words of the command `sql` for a statement with flags after it. The flags are split off, because PartiQL would
/// take a flag for a comment. None if a quote in the flags is not closed.
pub fn command_for(text: &str) -> Option<Vec<String>> {
    let mut quote = None;
    let flag = text.char_indices().find(|&(at, next)| {
        match quote {
            None if matches!(next, '"' | '\'') => quote = Some(next),
            Some(open) if open == next => quote = None,
            None | Some(_) => {}
        }
        quote.is_none() && next.is_whitespace() && begins_with_flag(text[at..].trim_start())
    });
    let (statement, flags) = text.split_at(flag.map_or(text.len(), |(at, _)| at));
    Some([vec!["sql".to_owned(), statement.trim_end().to_owned()], shlex::split(flags)?].concat())
}

/// None unless the text before the cursor is a statement that ends in the name of a table or an index.
pub fn slot_at_end_of(line: &str) -> Option<Slot<'_>> {
    let quoted = after_word(line, "sql").and_then(|rest| rest.strip_prefix(['"', '\'']));
    let (before, name) = statement_in(quoted.unwrap_or(line))?.rsplit_once(char::is_whitespace)?;
    let keyword = before.split_whitespace().next_back()?;
    ["from", "into", "update"].iter().find(|known| keyword.eq_ignore_ascii_case(known))?;
    let end_of_table = name.strip_prefix('"').map_or(name.find('.'), |rest| rest.find("\".").map(|at| at + 2));
    let (table, last) =
        end_of_table.map_or((None, name), |end| (Some(name[..end].trim_matches('"')), &name[end + 1..]));
    Some(Slot { table, word: last.trim_start_matches('"'), start: line.len() - last.len() })
}

/// The name, in double quotes if a statement needs them.
pub fn quoted(name: &str) -> String {
    let is_word =
        name.starts_with(char::is_alphabetic) && name.chars().all(|next| next.is_alphanumeric() || next == '_');
    if is_word { name.to_owned() } else { format!("\"{name}\"") }
}

/// Two dashes before a letter begin a flag. A comment has a space after its dashes.
fn begins_with_flag(text: &str) -> bool {
    let is_output = after_word(text, "-o").is_some_and(|form| form.starts_with("json") || form.starts_with("human"));
    is_output || text.strip_prefix("--").is_some_and(|name| name.starts_with(char::is_alphabetic))
}

fn after_word<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    let (first, rest) = text.trim_start().split_once(char::is_whitespace)?;
    first.eq_ignore_ascii_case(word).then(|| rest.trim_start())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_keeps_its_quotes_and_other_lines_stay_commands() {
        for statement in ["select * from t where a = 'x'", "delete from t where a = 1", "DELETE FROM t"] {
            assert_eq!(statement_in(statement), Some(statement));
            assert_eq!(statement_in(&format!(" starling sql {statement}")), Some(statement));
        }
        for line in ["delete from key", "delete carts alice", "sql 'SELECT * FROM t' --limit 1", "sql --help"] {
            assert_eq!(statement_in(line), None, "{line}");
        }
    }

    #[test]
    fn flags_after_a_statement_are_flags_of_sql() {
        let statement = "SELECT a -o FROM t WHERE a = 'it''s --limit 2' AND b = ?";
        let words = command_for(&format!("{statement} --param 'x y' -o json")).unwrap();
        assert_eq!(words, ["sql", statement, "--param", "x y", "-o", "json"]);
        assert_eq!(command_for("SELECT * FROM t -- all").unwrap(), ["sql", "SELECT * FROM t -- all"]);
    }

    #[test]
    fn tables_and_indexes_are_completed_where_a_statement_names_them() {
        let slot = |table, word, start| Some(Slot { table, word, start });
        assert_eq!(slot_at_end_of("SELECT * FROM "), slot(None, "", 14));
        assert_eq!(slot_at_end_of("update or"), slot(None, "or", 7));
        assert_eq!(slot_at_end_of("sql 'SELECT * FROM \"my.t"), slot(None, "my.t", 19));
        assert_eq!(slot_at_end_of("SELECT * FROM \"my.t\".\"by"), slot(Some("my.t"), "by", 21));
        assert_eq!(slot_at_end_of("SELECT * FROM orders."), slot(Some("orders"), "", 21));
        assert_eq!(slot_at_end_of("SELECT * FROM orders WHERE a"), None);
        assert_eq!([quoted("orders"), quoted("by-state")], ["orders", "\"by-state\""]);
    }
}
