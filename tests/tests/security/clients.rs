//! Tests which volumes each kind of client can list and open, with real initiators. Changing the account needs root.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::command::{run, succeed};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::nbd::Client;
use holdfast_tests::until;
use holdfast_tests::vms::IMAGE;
use holdfast_tests::wait::LIMIT;

const HOST: &str = "192.0.2.1";
const IQN: &str = "iqn.2026-11.io.holdfast:";
const REMOTE: &[&str] = &["ip", "netns", "exec", "server"];
const NOBODY: &[&str] = &["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"];

/// A client: the command that runs its programs, and its part of an iSCSI URL. NBD has none.
#[derive(Clone, Copy, Debug)]
struct Way(&'static [&'static str], Option<&'static str>);

const FILES: Way = Way(REMOTE, Some("files%secret-of-files@"));
const MAIL: Way = Way(REMOTE, Some("mail%secret-of-mail@"));
const REMOTE_NBD: Way = Way(REMOTE, None);
const LOCAL_NBD: Way = Way(NOBODY, None);
const LOCAL_ISCSI: Way = Way(NOBODY, Some("mail%secret-of-mail@"));
const ROOT: Way = Way(&["env"], None);

impl Way {
    fn run(self, command: &[&str]) -> Result<String, String> {
        run(self.0[0], &[&self.0[1..], command].concat())
    }

    fn list(self) -> Vec<String> {
        let (said, prefix) = match self.1 {
            Some(login) => {
                (self.run(&["iscsi-ls", &format!("iscsi://{login}{HOST}")]), format!("Target:{IQN}"))
            }
            None => (
                self.run(&["nbdinfo", "--list", "--no-content", &format!("nbd://{HOST}")]),
                "export=\"".into(),
            ),
        };
        let said = said.expect("every client may ask for a list");
        let names = said.lines().filter_map(|line| line.strip_prefix(&prefix)?.split([' ', '"']).next());
        let mut names: Vec<String> = names.map(String::from).collect();
        names.sort();
        names
    }

    fn opens(self, name: &str) -> bool {
        let opened = match self.1 {
            Some(login) => {
                self.run(&["iscsi-readcapacity16", &format!("iscsi://{login}{HOST}/{IQN}{name}/0")])
            }
            None => self.run(&["nbdinfo", "--size", &format!("nbd://{HOST}/{name}")]),
        };
        opened.is_ok()
    }
}

/// Returns a host that serves both protocols to the account `nobody`, and to a server at 192.0.2.2.
fn open_host() -> Cluster {
    for line in [
        "netns add server",
        "link add net up type veth peer name net netns server",
        "address add 192.0.2.1/24 dev net",
        "-n server address add 192.0.2.2/24 dev net",
        "-n server link set net up",
    ] {
        succeed("ip", &line.split(' ').collect::<Vec<_>>());
    }

    let mut cluster = Cluster::start(1);
    cluster.kill(1);
    let listen = "[listen]\niscsi = '0.0.0.0'\nnbd = '0.0.0.0'\nlocal_users = ['nobody']\n";
    cluster.readdress(1, cluster.address(1).to_owned(), listen);
    cluster.start_host(1);

    for user in ["files", "mail"] {
        let file = cluster.folder().join(user);
        std::fs::write(&file, format!("secret-of-{user}")).expect("the folder can be written");
        cluster.cli(1, &["chap", "set", "--user", user, "--secret-file", &file.to_string_lossy()]);
    }
    cluster
}

#[test]
fn a_client_lists_and_opens_only_the_volumes_that_were_given_to_it() {
    isolated(|| {
        let cluster = open_host();
        let cli = |line: &str| cluster.cli(1, &line.split(' ').collect::<Vec<_>>());

        // The VM brings a disk, a seed, and a volume for its UEFI variables and its TPM.
        cluster.add_idle_image();
        let user_data = cluster.folder().join("user-data");
        std::fs::write(&user_data, "#cloud-config\npassword: payroll\n").expect("the folder can be written");
        cli(&format!(
            "vm create {IMAGE} payroll --memory 256M --uefi --tpm --user-data {}",
            user_data.display()
        ));
        cli("vm snapshot create payroll first");
        cli("image add gold --from-vm payroll");
        for (volume, client) in
            [("share", "chap:files"), ("remote", "nbd:192.0.2.2"), ("local", "local:nobody")]
        {
            cli(&format!("volume create {volume} --size 4M"));
            cli(&format!("volume set {volume} --add-clients {client},nbd:192.0.2.3"));
            cli(&format!("volume snapshot create {volume} first"));
        }
        cli("volume clone share@first copy");

        let volumes = ROOT.list();
        assert!(volumes.len() >= 11, "{volumes:?}");
        let snapshots = ["payroll", "share", "remote", "local"].map(|volume| format!("{volume}.first"));
        let all = [&volumes[..], &snapshots].concat();
        let assert_gets = |way: Way, expected: &[&str]| {
            assert_eq!(way.list(), expected, "{way:?}");
            for name in &all {
                let is_given = expected.contains(&name.trim_end_matches(".first"));
                assert_eq!(way.opens(name), is_given, "{way:?} and {name}");
            }
        };
        assert!(all.iter().all(|name| ROOT.opens(name)));
        assert_gets(FILES, &["share"]);
        assert_gets(MAIL, &[]);
        assert_gets(REMOTE_NBD, &["remote"]);
        assert_gets(LOCAL_NBD, &["local"]);
        assert_gets(LOCAL_ISCSI, &["local"]);
        cluster.wait_event("connection-refused", "not among the clients", "--add-clients");

        // The other forms of an NBD export's name lead no further.
        let id = &cluster.json(1, &["volume", "show", "payroll"])["id"];
        assert!(ROOT.opens(&format!("payroll={id}")));
        for name in [format!("payroll={id}"), format!("remote={id}"), format!("={id}@payroll.1")] {
            assert!(!REMOTE_NBD.opens(&name), "{name}");
        }

        // An admin may name a VM's disk. A volume keeps its clients in the bin.
        cli("volume set payroll --add-clients chap:mail");
        assert!(MAIL.opens("payroll") && !MAIL.opens("payroll-seed"));
        cli("volume rm share --force");
        cli("bin restore share");
        assert_eq!(FILES.list(), ["share"]);

        // An account takes its volumes with it, and a mistake changes nothing.
        cli("chap rm files");
        assert_eq!(
            cluster.json(1, &["volume", "show", "share"])["clients"],
            serde_json::json!(["nbd:192.0.2.3"])
        );
        for (option, client, words) in [
            ("--add-clients", "chap:files", "no CHAP account"),
            ("--add-clients", "nbd:192.0.2.2/24", "for one host"),
            ("--remove-clients", "nbd:192.0.2.2", "is not among the clients"),
        ] {
            let said = cluster.refused(1, &["volume", "set", "share", option, client]);
            assert!(said.contains(words), "{said}");
        }

        // The session of a removed client ends. Connecting moves the thread into the server's namespace.
        cli(&format!("volume set {VOLUME} --clients nbd:192.0.2.0/24"));
        let connect = || Client::connect(&format!("{HOST}%server"), VOLUME, LIMIT).expect("it is a client");
        let mut client = std::thread::scope(|scope| scope.spawn(connect).join().expect("it connects"));
        client.write(0, &[7; 4096]).expect("it may write");
        cli(&format!("volume set {VOLUME} --clients="));
        until("the session ends", LIMIT, || client.read(0, 4096).is_err());
    });
}
