//! Checks seed images with third-party FAT tools. They must find the label, file names and contents, and no
//! errors.

use holdfast_vm::Seed;
use std::process::Command;

/// Runs a program, asserts that it succeeds, and returns its stdout. `./x test` installs the programs.
fn run(line: &[&str]) -> String {
    let output = Command::new(line[0]).args(&line[1..]).output();
    let output = output.unwrap_or_else(|e| panic!("{} of mtools, dosfstools or util-linux: {e}", line[0]));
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
            user: None,
            user_data: Some(own.clone()),
            network: vec![],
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
