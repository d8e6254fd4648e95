//! The patterns of paths in the table of places.
//!
//! `{a,b}` lists alternatives. `*` stands for any part of one name, and a last `**` for files at any depth below.
//! A first `~` stands for an account's home folder.

/// Maximum number of folders that `**` stands for.
const MAX_DEPTH: usize = 3;

/// A pattern without alternatives, split into names.
#[derive(Debug)]
pub struct Pattern {
    pub is_in_home: bool,
    pub names: Vec<String>,
}

impl Pattern {
    /// Parses patterns that are separated by white space.
    pub fn parse(text: &str) -> impl Iterator<Item = Pattern> {
        text.split_whitespace().flat_map(alternatives).map(|text| Pattern {
            is_in_home: text.starts_with('~'),
            names: text.split('/').skip(1).map(str::to_owned).collect(),
        })
    }

    pub fn matches(&self, names: &[&str]) -> bool {
        (self.names.len() == names.len() || self.is_deep() && names.len() > self.names.len())
            && self.begins_with(names)
    }

    /// Returns true if a folder with these names may hold a match, directly or deeper.
    pub fn leads_through(&self, names: &[&str]) -> bool {
        self.name_at(names.len()).is_some() && self.begins_with(names)
    }

    /// Returns true if a folder with these names may hold a match directly.
    pub fn ends_in(&self, names: &[&str]) -> bool {
        names.len() + 1 >= self.names.len() && self.leads_through(names)
    }

    /// Returns the pattern of the name at a depth.
    pub fn name_at(&self, depth: usize) -> Option<&str> {
        match self.is_deep() && depth + 1 >= self.names.len() {
            true => (depth < self.names.len() + MAX_DEPTH).then_some("*"),
            false => self.names.get(depth).map(String::as_str),
        }
    }

    fn is_deep(&self) -> bool {
        self.names.last().is_some_and(|name| name == "**")
    }

    fn begins_with(&self, names: &[&str]) -> bool {
        names
            .iter()
            .enumerate()
            .all(|(at, name)| self.name_at(at).is_some_and(|pattern| matches_name(pattern, name)))
    }
}

/// Compares a name with a pattern that has at most one `*`.
pub fn matches_name(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == name,
    }
}

fn alternatives(text: &str) -> Vec<String> {
    let Some((start, (list, end))) =
        text.split_once('{').and_then(|(start, rest)| Some((start, rest.split_once('}')?)))
    else {
        return vec![text.to_owned()];
    };
    list.split(',').flat_map(|choice| alternatives(&format!("{start}{choice}{end}"))).collect()
}
