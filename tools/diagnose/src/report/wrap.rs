//! Word wrapping at 120 columns for the first screen. Words are never split, and Chinese characters take two
//! columns.

/// Line width in columns.
pub const COLUMNS: usize = 120;

/// Returns the width of a character in columns.
fn width(c: char) -> usize {
    // East Asian scripts begin here.
    if c < '\u{2e80}' { 1 } else { 2 }
}

/// Returns the number of rows that a text takes on a terminal, without the empty ones.
pub fn rows(text: &str) -> usize {
    text.lines().map(|line| columns(line).div_ceil(COLUMNS)).sum()
}

pub fn columns(text: &str) -> usize {
    text.chars().map(width).sum()
}

/// Writes `text` after the prefix `first`, indenting continuation lines by `hang`. An overlong word gets its
/// own line.
pub fn paragraph(out: &mut String, first: &str, hang: usize, text: &str) {
    out.push_str(first);
    let mut used = columns(first);
    let mut fresh = true;
    for word in words(text) {
        let gap = usize::from(!fresh && word.spaced);
        if !fresh && used + gap + columns(word.text) > COLUMNS {
            out.push('\n');
            out.push_str(&" ".repeat(hang));
            used = hang;
        } else if gap > 0 {
            out.push(' ');
            used += 1;
        }
        out.push_str(word.text);
        used += columns(word.text);
        fresh = false;
    }
    out.push('\n');
}

struct Word<'a> {
    text: &'a str,
    /// True if a space precedes the word.
    spaced: bool,
}

/// Splits text at the possible line breaks: at spaces and before each Chinese character.
fn words(text: &str) -> Vec<Word<'_>> {
    let mut out = Vec::new();
    for token in text.split(' ').filter(|t| !t.is_empty()) {
        let mut start = 0;
        for (at, c) in token.char_indices().skip(1) {
            // Allow a break before a Chinese character, but not before Chinese punctuation.
            if width(c) == 2 && c.is_alphanumeric() {
                out.push(Word { text: &token[start..at], spaced: start == 0 });
                start = at;
            }
        }
        out.push(Word { text: &token[start..], spaced: start == 0 });
    }
    out
}

/// Truncates a line to `columns`, marking the truncation with `...`.
pub fn truncate(line: &str, columns: usize) -> String {
    if self::columns(line) <= columns {
        return line.to_owned();
    }
    let mut out = String::new();
    let mut used = 0;
    for c in line.chars() {
        if used + width(c) > columns - 3 {
            return out + "...";
        }
        used += width(c);
        out.push(c);
    }
    out
}

/// Truncates a line like [`truncate`], but between words. A pack would not recognise a part of a name, and so not hide it.
pub fn truncate_words(line: &str, columns: usize) -> String {
    let cut = truncate(line, columns);
    match cut.rsplit_once(' ') {
        _ if cut == line => cut,
        Some((whole_words, _)) => format!("{}...", whole_words.trim_end_matches([' ', '-', ':', ',', ';'])),
        None => "...".to_owned(),
    }
}

/// Truncates a line like [`truncate`], but keeps its end.
pub fn truncate_start(line: &str, columns: usize) -> String {
    truncate(&String::from_iter(line.chars().rev()), columns).chars().rev().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paragraph_wraps_between_words_with_a_hanging_indent() {
        let mut out = String::new();
        paragraph(&mut out, "  - ", 4, &"four ".repeat(50));
        let lines: Vec<&str> = out.lines().collect();
        assert_eq!(lines.len(), 3);
        assert!(lines[0].starts_with("  - four") && lines[1].starts_with("    four"));
        assert!(lines.iter().all(|l| columns(l) <= COLUMNS && !l.ends_with(' ')), "{lines:?}");
    }

    #[test]
    fn chinese_breaks_anywhere_and_takes_two_columns() {
        let mut out = String::new();
        paragraph(&mut out, "", 2, &"存".repeat(150));
        let lines: Vec<&str> = out.lines().collect();
        assert_eq!((lines.len(), columns(lines[0])), (3, 120));
        assert_eq!(out.matches('存').count(), 150);
    }

    #[test]
    fn a_long_word_stays_whole_and_a_long_line_is_cut_with_a_mark() {
        let mut out = String::new();
        let path = "a/".repeat(80);
        paragraph(&mut out, "", 2, &format!("see {path} there"));
        assert_eq!(out.lines().nth(1), Some(format!("  {path}").as_str()));
        assert_eq!(truncate(&"x".repeat(101), 100), format!("{}...", "x".repeat(97)));
        assert_eq!(truncate(&"x".repeat(100), 100), "x".repeat(100));
    }
}
