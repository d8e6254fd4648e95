//! Refuses statements that bind or assign several values through a tuple, because they hide waits and errors.

use super::{assert_no_violations, files};

/// Returns the text after the parenthesised group with which `text` begins.
fn after_group(text: &str) -> Option<&str> {
    let inside = text.strip_prefix('(')?;
    let mut depth = 1;
    for (at, character) in inside.char_indices() {
        match character {
            '(' => depth += 1,
            ')' if depth == 1 => return Some(&inside[at + 1..]),
            ')' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Returns the text after `(a, b) = (x, y)`, if `statement` begins with that. The left side may have `let` and a type.
fn after_tuple_assignment(statement: &str) -> Option<&str> {
    let mut rest = after_group(statement.strip_prefix("let ").unwrap_or(statement))?;
    if let Some(kind) = rest.strip_prefix(": ") {
        rest = after_group(kind)?;
    }
    after_group(rest.strip_prefix(" =")?.trim_start())
}

/// A `let ... else` tests several patterns at once, and is allowed.
fn is_tuple_binding(statement: &str) -> bool {
    after_tuple_assignment(statement).is_some_and(|rest| rest.starts_with(';'))
}

#[test]
fn a_statement_binds_one_value() {
    assert!(is_tuple_binding("let (a, mut b) = (f(x).await, 2);"));
    assert!(is_tuple_binding("let (a, b): (u8, u8) =\n    (1, 2);"));
    assert!(is_tuple_binding("(self.a, self.b) = (1, 2);"));
    assert!(!is_tuple_binding("let (a, b) = channel();"));
    assert!(!is_tuple_binding("let (a, b) = (0..9).partition(is_odd);"));
    assert!(!is_tuple_binding("let (Some(a), Some(b)) = (x, y) else { return };"));

    let mut broken = Vec::new();
    for source in files(&[".rs"]) {
        let mut rest = source.text.as_str();
        for (index, line) in source.text.split_inclusive('\n').enumerate() {
            let indent = line.len() - line.trim_start_matches(' ').len();
            if is_tuple_binding(&rest[indent..]) {
                broken.push(format!("{}:{}", source.path, index + 1));
            }
            rest = &rest[line.len()..];
        }
    }
    assert_no_violations("write a statement for each value (CONTRIBUTING.md, Conventions)", broken);
}
