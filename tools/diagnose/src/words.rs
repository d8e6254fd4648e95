//! Report texts in English and Chinese.
//!
//! `rules/zh.toml` holds the translations, keyed by the English text or template. A text without an entry
//! stays in English, and a test detects missing entries. The report's labels are defined inline in both
//! languages in [`crate::report`].

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::ops::Deref;
use std::sync::LazyLock;

use serde::{Serialize, Serializer};

static CHINESE: LazyLock<BTreeMap<String, String>> =
    LazyLock::new(|| toml::from_str(include_str!("../rules/zh.toml")).unwrap_or_default());

/// Returns the Chinese translation of a text or template, or the English text if there is none.
pub fn chinese(english: &str) -> &str {
    CHINESE.get(english).map_or(english, String::as_str)
}

/// A text in English and Chinese. It always dereferences to English; [`Localised::switch_to_chinese`] changes
/// the displayed language.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Localised {
    pub en: String,
    pub zh: String,
    in_chinese: bool,
}

impl Localised {
    /// Translates a template and substitutes the fields in both languages.
    pub fn new(template: &str, fields: &[(&str, &dyn Display)]) -> Localised {
        let put = |text: &str| {
            let put_in = |t: String, (name, v): &(&str, &dyn Display)| {
                t.replace(&format!("{{{name}}}"), &v.to_string())
            };
            fields.iter().fold(text.to_owned(), put_in)
        };
        Localised::both(put(template), put(chinese(template)))
    }

    /// Creates a text from finished English and Chinese strings.
    pub fn both(en: String, zh: String) -> Localised {
        Localised { en, zh, in_chinese: false }
    }

    /// Substitutes a field whose value has both languages.
    pub fn with(self, name: &str, value: &Localised) -> Localised {
        let field = format!("{{{name}}}");
        Localised::both(self.en.replace(&field, &value.en), self.zh.replace(&field, &value.zh))
    }

    /// Makes `Display` and `Serialize` use the Chinese text.
    pub fn switch_to_chinese(&mut self) {
        self.in_chinese = true;
    }
}

impl Deref for Localised {
    type Target = str;

    fn deref(&self) -> &str {
        &self.en
    }
}

impl Display for Localised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.in_chinese { &self.zh } else { &self.en })
    }
}

impl Serialize for Localised {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;
    use crate::computed::catalogue::COMPUTED_FACTS;
    use crate::knowledge::Knowledge;
    use crate::rules::RuleSet;

    /// Collects the templates used in the source code: the string literal after each `Localised::new(`.
    fn collect_templates(folder: &Path, found: &mut BTreeSet<String>) {
        for entry in std::fs::read_dir(folder).expect("the sources are there").flatten() {
            let path = entry.path();
            if path.is_dir() {
                collect_templates(&path, found);
            } else if path.extension().is_some_and(|e| e == "rs") && !path.ends_with("words.rs") {
                let text = std::fs::read_to_string(&path).expect("a source is text");
                for call in text.split("Localised::new(").skip(1) {
                    let Some(rest) = call.trim_start().strip_prefix('"') else { continue };
                    let end = rest.find('"').expect("a closed text");
                    found.insert(rest[..end].to_owned());
                }
            }
        }
    }

    #[test]
    fn exactly_the_displayed_texts_have_a_chinese_translation() {
        let rules = &RuleSet::read(Vec::new()).expect("the rules compile");
        let knowledge =
            Knowledge::read(Vec::new(), Vec::new()).expect("the knowledge that comes with the program");
        let mut english: BTreeSet<String> = knowledge.report_texts().map(str::to_owned).collect();
        english.extend(rules.rules.iter().flat_map(|r| [r.title.clone(), r.refuted_by.clone()]));
        english.extend(COMPUTED_FACTS.iter().map(|k| k.refuted_by.to_owned()));
        english.extend(["strong", "likely", "possible"].map(str::to_owned));
        let knows = english.len();
        collect_templates(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &mut english);
        assert!(english.len() > knows + 20, "the templates in the code were not found");
        let translated: BTreeSet<String> = CHINESE.keys().cloned().collect();
        let differ: Vec<_> = english.symmetric_difference(&translated).collect();
        assert!(differ.is_empty(), "{differ:#?}");
    }

    #[test]
    fn translations_are_in_chinese_and_use_the_english_placeholders() {
        for (english, chinese) in CHINESE.iter() {
            let has = chinese.chars().any(|c| ('\u{4e00}'..='\u{9fff}').contains(&c));
            let prose =
                [" the ", " of ", " and ", " is ", " that ", " or "].iter().any(|w| english.contains(w));
            assert!(has || english == chinese && !prose, "{english}: {chinese}");
            for field in chinese.split('{').skip(1).filter_map(|p| p.split('}').next()) {
                let code_gives = field == "t" && english.starts_with("OCFS2 reset");
                assert!(code_gives || english.contains(&format!("{{{field}}}")), "{english}: {chinese}");
            }
        }
    }

    #[test]
    fn texts_are_english_unless_chinese_is_selected() {
        let mut said = Localised::new("that host's clock: {x}", &[("x", &3)]);
        said.zh = "三".to_owned();
        assert_eq!(said.to_string(), "that host's clock: 3");
        said.switch_to_chinese();
        assert_eq!((said.to_string().as_str(), &*said), ("三", "that host's clock: 3"));
        assert_eq!(serde_json::to_string(&said).expect("a text"), "\"三\"");
    }
}
