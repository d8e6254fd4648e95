//! Checks that the documents agree with the code.

use super::*;

#[test]
fn documents_name_only_paths_that_exist() {
    let tops =
        ["core/", "shell/", "tools/", "bin/", "tests/", "docs/", "packaging/", ".ci/", "bench/", "fuzz/"];
    let mut broken = Vec::new();
    for document in files(&[".md"]) {
        let folder = root().join(&document.path);
        let folder = folder.parent().expect("a file lies in a folder");
        for (number, line) in document.text.lines().enumerate() {
            let quoted = line.split('`').skip(1).step_by(2).map(|path| (path, root()));
            let linked = line.split("](").skip(1).filter_map(|l| l.split([')', '#']).next());
            let linked =
                linked.filter(|l| !l.is_empty() && !l.contains(':')).map(|path| (path, folder.to_owned()));
            for (path, base) in quoted.filter(|(p, _)| tops.iter().any(|t| p.starts_with(t))).chain(linked) {
                let plain = !path.contains(['*', '<', '{', ' ', '…', 'N']);
                if plain && !base.join(path).exists() {
                    broken.push(format!("{}:{}: {path} does not exist", document.path, number + 1));
                }
            }
        }
    }
    assert_no_violations("dead paths in documents", broken);
}

/// Returns the pages in `folder` for which `index` has no list item. The item must begin with a link to the
/// page, whose path is `link_prefix` and the file's name.
fn pages_missing_from(index: &str, folder: &str, link_prefix: &str) -> Vec<String> {
    let text = std::fs::read_to_string(root().join(index)).expect("the index exists");
    let items = text.lines().filter(|line| line.starts_with("- ["));
    let links: Vec<&str> = items.filter_map(|item| item.split_once("](")?.1.split(')').next()).collect();

    let mut missing = Vec::new();
    for page in files(&[".md"]) {
        let Some(name) = page.path.strip_prefix(folder) else { continue };
        let is_listed = links.iter().any(|link| link.strip_prefix(link_prefix) == Some(name));
        if !is_listed && page.path != index {
            missing.push(page.path);
        }
    }
    missing
}

#[test]
fn each_design_page_is_in_the_index() {
    let missing = pages_missing_from("docs/README.md", "docs/design/", "design/");
    assert_no_violations("give each of these a line in docs/README.md", missing);
}

/// Returns true if the page has a heading with this anchor.
fn has_anchor(page: &Path, anchor: &str) -> bool {
    let anchor_of = |heading: &str| {
        let kept = heading
            .trim_start_matches('#')
            .trim()
            .chars()
            .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    };
    let text = std::fs::read_to_string(page).unwrap_or_default();
    text.lines().any(|line| line.starts_with('#') && anchor_of(line) == anchor)
}

/// A document links relative to its folder. Comments and messages name a page by its path, which begins with `docs/`.
#[test]
fn every_link_to_a_heading_arrives() {
    let is_in_link = |c: char| c.is_alphanumeric() || "/.#-_".contains(c);
    let mut broken = Vec::new();
    let mut judged = 0;
    for source in files(&[".md", ".rs", ".sh", ".toml", ".ts", ".tsx", ".py"]) {
        let own = root().join(&source.path);
        let is_document = source.path.ends_with(".md");
        let starts: Vec<usize> = if is_document {
            source.text.match_indices("](").map(|(at, _)| at + 2).collect()
        } else {
            source.text.match_indices("docs/").map(|(at, _)| at).collect()
        };

        for start in starts {
            let link = source.text[start..].split(|c| !is_in_link(c)).next().unwrap_or_default();
            let Some((path, anchor)) = link.trim_end_matches('.').split_once('#') else { continue };
            let page = match path {
                "" => own.clone(),
                _ if is_document => own.with_file_name(path),
                _ => root().join(path),
            };
            judged += 1;
            if !has_anchor(&page, anchor) {
                broken.push(format!("{}: {link}", source.path));
            }
        }
    }
    assert!(judged > 500, "only {judged} links were found");
    assert_no_violations("a link to a heading that does not exist", broken);
}

#[test]
fn each_page_of_the_manual_is_in_its_index() {
    let missing = pages_missing_from("docs/README.md", "docs/manual/", "manual/");
    assert_no_violations("give each of these a line in docs/README.md", missing);
}

/// Returns the words of a text in lower case, each between spaces, so that a search finds only whole words.
fn spaced_words(text: &str) -> String {
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '-');
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    format!(" {} ", words.join(" ").to_lowercase())
}

#[test]
fn each_term_in_the_manuals_index_occurs_on_the_page_that_it_links_to() {
    let docs = root().join("docs");
    let index = std::fs::read_to_string(docs.join("README.md")).expect("the index exists");
    let table = index.lines().skip_while(|line| !line.starts_with("| You look for |")).skip(2);
    let rows: Vec<&str> = table.take_while(|line| line.starts_with('|')).collect();
    assert!(!rows.is_empty(), "the table is missing");

    let mut broken = Vec::new();
    for row in rows {
        let terms = row.split('|').nth(1).expect("the row has a cell");
        let (_, link) = row.split_once("](").expect("the row has a link");
        let path = link.split([')', '#']).next().unwrap_or_default();
        let page = std::fs::read_to_string(docs.join(path)).expect("the linked page exists");
        let words = spaced_words(&page);

        // A product in parentheses counts as a term of its own.
        for term in terms.split([',', '(']) {
            if !words.contains(&spaced_words(term)) {
                broken.push(format!("{path}: {}", term.trim()));
            }
        }
    }
    assert_no_violations("a term of docs/README.md that its page does not use", broken);
}

#[test]
fn every_folder_of_the_workspace_has_its_sentence_in_the_architecture() {
    let text =
        std::fs::read_to_string(root().join("docs/architecture.md")).expect("docs/architecture.md is there");
    let manifests = files(&["Cargo.toml"]);
    let folders = manifests.iter().filter_map(|m| m.path.strip_suffix("/Cargo.toml"));
    let broken = folders.filter(|f| !text.contains(&format!("`{f}`"))).map(str::to_owned).collect();
    assert_no_violations("a folder without a sentence in docs/architecture.md", broken);
}

/// Returns the rule citations in a text, such as `H12`, `I4` or `R9`.
fn rules_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.filter(|word| {
        let number = word.strip_prefix(['H', 'I', 'R', 'W']).unwrap_or_default();
        (1..=2).contains(&number.len()) && number.bytes().all(|b| b.is_ascii_digit())
    })
}

#[test]
fn the_rules_of_replication_that_are_cited_exist() {
    let rules =
        std::fs::read_to_string(root().join("docs/replication.md")).expect("docs/replication.md is there");
    // Collect what replication.md defines. A numbered rule starts a list item: "- **H12 …". A section name
    // starts a heading or a bold phrase.
    let begin = rules.lines().filter_map(|line| line.strip_prefix("- **"));
    let numbers: Vec<&str> = begin.filter_map(|line| rules_in(line).next()).collect();
    let text = rules.to_lowercase().replace('\n', " ");
    let has_part = |name: &str| {
        let name = name.to_lowercase();
        text.contains(&format!("### {name}")) || text.contains(&format!("**{name}"))
    };
    let folders = ["core/", "shell/", "bin/", "docs/", "tests/"];
    let mut cited = 0;
    let mut named = 0;
    let mut broken = Vec::new();
    let is_judged =
        |s: &&Source| folders.iter().any(|f| s.path.starts_with(f)) && !s.path.ends_with("tidy/documents.rs");
    for source in files(&[".rs", ".md"]).iter().filter(is_judged) {
        for rule in rules_in(&source.text) {
            cited += 1;
            if !numbers.contains(&rule) {
                broken.push(format!("{}: {rule}", source.path));
            }
        }
        // Check the citations that name a section, such as: replication.md §1, "read".
        for place in source.text.split("replication.md").skip(1) {
            let name = place.trim_start_matches([' ', ',', '§', '1', '2', '3']).strip_prefix('"');
            let Some(name) = name.and_then(|name| name.split('"').next()) else { continue };
            named += 1;
            if !has_part(name) {
                broken.push(format!("{}: {name:?}", source.path));
            }
        }
    }
    assert!(cited > 200 && named > 5, "only {cited} rules and {named} parts are cited");
    assert_no_violations("cited, and not in docs/replication.md", broken);
}

/// Returns the value of the constant `name` from any source file. Supports `N`, `N << M` and `Duration`,
/// which is returned in milliseconds.
fn constant(sources: &[Source], name: &str) -> Option<u64> {
    let definition = format!("const {name}: ");
    let line = sources.iter().flat_map(|s| s.text.lines()).find(|l| l.contains(&definition))?;
    // Remove all underscores to drop the digit separators. This also turns `from_secs` into `fromsecs`, hence
    // the odd spellings below.
    let value = line.split_once(" = ")?.1.trim_end_matches(';').replace('_', "");
    let seconds = value.strip_prefix("Duration::fromsecs(").map(|v| (v, 1000));
    let duration = seconds.or(value.strip_prefix("Duration::frommillis(").map(|v| (v, 1)));
    let (value, unit) = duration.unwrap_or((&value, 1));
    let (number, shift) = value.trim_end_matches(')').split_once(" << ").unwrap_or((value, "0"));
    Some((number.trim_end_matches(')').parse::<u64>().ok()? << shift.parse::<u32>().ok()?) * unit)
}

/// A row of the reference's table of limits has a description, values with their units, and the names of the constants.
/// Each value must equal its constant, which counts bytes, milliseconds or plain items.
#[test]
fn the_limits_in_the_documents_are_those_of_the_code() {
    let sources = files(&[".rs"]);
    let text =
        std::fs::read_to_string(root().join("docs/manual/reference.md")).expect("the reference is there");
    let limits = text.split("\n## Limits").nth(1).and_then(|rest| rest.split("\n## ").next());
    let limits = limits.expect("it has limits");
    let mut broken = Vec::new();
    let mut judged = 0;
    for row in limits.lines().filter(|l| l.starts_with("| ") && l.contains('`')) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let names = cells[3].split(", ").map(|n| n.trim_matches('`'));
        for (name, said) in names.zip(cells[2].split(", ")) {
            let words: Vec<String> = said.split([' ', ',']).map(|w| w.replace(',', "")).collect();
            let number = said.split(' ').next().and_then(|n| n.replace(',', "").parse::<f64>().ok());
            let unit = match words.get(1).map(String::as_str) {
                Some("MiB") => 1_u64 << 20,
                Some("TiB") => 1 << 40,
                Some("s") => 1000,
                _ => 1,
            };
            judged += 1;
            let number = number.map(|n| (n * unit as f64) as u64);
            if number.is_none() || number != constant(&sources, name) {
                broken.push(format!(
                    "{name}: the document says {said} ({number:?}), the code {:?}",
                    constant(&sources, name)
                ));
            }
        }
    }
    assert!(judged > 8, "only {judged} limits were found");
    assert_no_violations("docs/manual/reference.md, limits", broken);
}

#[test]
fn the_formats_document_names_every_magic_of_the_store() {
    let text = std::fs::read_to_string(root().join("docs/formats.md")).expect("docs/formats.md is there");
    let sources = files(&[".rs"]);
    let formats = sources.iter().filter(|s| s.path.starts_with("core/store/src/format/"));
    let magics = formats.flat_map(|s| s.text.lines().filter(|l| l.starts_with("const MAGIC")));
    let names: Vec<&str> = magics.filter_map(|l| l.split('"').nth(1)).collect();
    assert!(names.len() >= 3, "the store's magics were not found");
    let broken =
        names.iter().filter(|n| !text.contains(&format!("`{n}`"))).map(|n| (*n).to_owned()).collect();
    assert_no_violations("a structure that docs/formats.md does not draw", broken);
}

#[test]
fn each_row_of_the_threat_model_names_a_test() {
    let page = std::fs::read_to_string(root().join("docs/manual/security.md")).expect("the page exists");
    let table = page.lines().skip_while(|line| !line.starts_with("| Attacker |")).skip(2);
    let rows = Vec::from_iter(table.take_while(|line| line.starts_with('|')));
    assert!(!rows.is_empty(), "the table is missing");
    let sources = files(&[".rs"]);
    let lacks_test = |row: &&str| {
        let definition = format!("fn {}()", row.rsplit('`').nth(1).unwrap_or(row));
        !sources.iter().any(|source| source.text.contains(&definition))
    };
    assert_no_violations(
        "rows without a test",
        rows.into_iter().filter(lacks_test).map(Into::into).collect(),
    );
}

#[test]
fn each_promise_of_the_readme_has_a_scenario_in_the_short_run() {
    let read = |path| std::fs::read_to_string(root().join(path)).expect("the file is there");
    let readme = read("README.md");
    let list = read("tests/promises.txt");
    let sources = files(&[".rs"]);
    let section = readme.split("\n## ").find(|section| section.starts_with("What it promises"));
    let promises = section.expect("the README has promises").split("\n- **").skip(1);
    let promises = Vec::from_iter(promises.filter_map(|promise| promise.split("**").next()));
    assert!(promises.len() > 5, "the promises were not found");
    let has_scenario = |promise: &&str| {
        let mut from_heading = list.lines().skip_while(|line| line.strip_prefix("# ") != Some(promise));
        from_heading.nth(1).is_some_and(|line| !line.is_empty() && !line.starts_with('#'))
    };
    let exists = |scenario: &&str| {
        let (module, name) = scenario.rsplit_once("::").unwrap_or_default();
        let file = format!("/{}.rs", module.replace("::", "/"));
        let definition = format!("#[test]\nfn {name}()");
        sources.iter().any(|source| source.path.ends_with(&file) && source.text.contains(&definition))
    };
    let scenarios = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let broken =
        promises.into_iter().filter(|it| !has_scenario(it)).chain(scenarios.filter(|it| !exists(it)));
    assert_no_violations(
        "tests/promises.txt lacks a promise, or names no test",
        broken.map(Into::into).collect(),
    );
}
