//! The index of decisions lists every page under its title.

use std::fs;

use synod_repository::workspace;

#[test]
fn index_lists_every_decision() {
    let folder = workspace().join("docs/decisions");
    let files = fs::read_dir(&folder).expect("a folder can be listed");
    let mut names: Vec<String> =
        files.map(|file| file.expect("a file").file_name().to_string_lossy().into_owned()).collect();
    names.retain(|name| name != "README.md");
    names.sort();
    let line = |name: &String| {
        let page = fs::read_to_string(folder.join(name)).expect("a page is text");
        let heading = page.lines().next().and_then(|line| line.strip_prefix("# ")?.split_once(": "));
        let (number, title) = heading.unwrap_or_else(|| panic!("{name} must begin with `# NUMBER: Title`"));
        format!("- [{number}]({name}): {title}")
    };
    let index = fs::read_to_string(folder.join("README.md")).expect("the index");
    let listed: Vec<&str> = index.lines().filter(|line| line.starts_with("- ")).collect();
    assert_eq!(listed, names.iter().map(line).collect::<Vec<_>>());
}
