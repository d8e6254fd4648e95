//! Checks seed images with third-party FAT tools. They must find the label, file names and contents, and no
//! errors.

use holdfast_vm::Seed;
use std::process::Command;

/// Runs a program, asserts that it succeeds, and returns its stdout. `./x test` installs the programs.
fn run(line: &[&str]) -> String {
    let output = Command::new(line[0]).args(&line[1..]).output();
    let output = output
        .unwrap_or_else(|e| panic!("{} of mtools, dosfstools, genisoimage or util-linux: {e}", line[0]));
    let said = String::from_utf8(output.stdout).expect("text");
    assert!(output.status.success(), "{line:?}: {said}{}", String::from_utf8_lossy(&output.stderr));
    said
}

#[test]
fn the_fat_tools_accept_a_seed() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let image = file.path().to_str().expect("text");
    // Sizes in clusters: zero, less than one, exactly one, two, five, and almost the maximum.
    for bytes in [0, 4095, 4096, 4097, 20_000, 10 << 20] {
        let own: String =
            (0..).flat_map(|n| format!("{n}\n").into_bytes()).take(bytes).map(char::from).collect();
        let seed = Seed {
            instance_id: "i-7".into(),
            hostname: "web".into(),
            user_data: Some(own.clone()),
            ..Seed::default()
        };

        let disk = seed.image().expect("a disk");
        assert_eq!(disk.len(), 4096 * (4 + 1 + bytes.div_ceil(4096)), "{bytes} bytes");
        std::fs::write(image, disk).expect("space");

        run(&["fsck.fat", "-n", "-v", image]);
        let label = run(&["blkid", "-p", "-o", "export", "-s", "LABEL", "-s", "TYPE", image]);
        assert!(label.contains("LABEL=cidata\n") && label.contains("TYPE=vfat\n"), "{label}");
        assert_eq!(run(&["mdir", "-b", "-i", image, "::"]), "::/meta-data\n::/user-data\n");
        assert!(run(&["mtype", "-i", image, "::/user-data"]) == own, "{bytes} bytes");
        assert!(run(&["mtype", "-i", image, "::/meta-data"]).contains("\"local-hostname\": \"web\""));
    }
}

#[test]
fn the_iso_tools_accept_the_cd_of_an_answer_file() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let image = file.path().to_str().expect("text");
    let answers =
        format!("<unattend xmlns=\"urn:schemas-microsoft-com:unattend\">{}</unattend>", " ".repeat(5000));
    let seed = Seed { user_data: Some(answers.clone()), ..Seed::default() };
    let disc = seed.image().expect("a CD");
    assert_eq!(Seed::read(&disc), Some(seed));
    std::fs::write(image, disc).expect("space");

    assert_eq!(run(&["blkid", "-p", "-o", "value", "-s", "TYPE", image]), "iso9660\n");
    for name in ["/AUTOUNATTEND.XML;1", "/UNATTEND.XML;1"] {
        assert!(run(&["isoinfo", "-i", image, "-x", name]) == answers, "{name}");
    }
}
