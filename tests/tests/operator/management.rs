//! Tests the management address and the operator's certificate, with OpenSSL as the authority and curl as the client.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::namespaces::{self, isolated};
use holdfast_tests::post::WebServer;
use holdfast_tests::preload::LIBFAKETIME;
use holdfast_tests::process::{Daemon, Signal, binary};
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{command, succeed, until};

pub const NAME: &str = "hf.example.org";
pub const EC: &str = "ecparam -genkey -name prime256v1";

/// A company with a root authority and an intermediate authority.
pub struct Company {
    folder: String,
}

impl Company {
    pub fn new(cluster: &Cluster) -> Self {
        let company = Self { folder: cluster.folder().display().to_string() };
        company.shell(&format!(
            "for ca in root middle; do openssl {EC} >$ca.key; done
             new='env LD_PRELOAD={LIBFAKETIME} FAKETIME=-900d openssl req -x509 -days 20000'
             $new -key root.key -subj /CN=root >root.crt
             $new -key middle.key -subj /CN=middle -CA root.crt -CAkey root.key >middle.crt"
        ));
        company
    }

    pub fn shell(&self, script: &str) -> String {
        succeed("env", &["-C", &self.folder, "sh", "-ec", script])
    }

    /// Writes `file.key`, `file.crt` and the chain `file.pem`. The certificate is valid for a year from `start`.
    pub fn issue(&self, file: &str, key_command: &str, start: &str) {
        self.shell(&format!(
            "openssl {key_command} >{file}.key
             LD_PRELOAD='{LIBFAKETIME}' FAKETIME={start} openssl req -x509 -days 365 -key {file}.key \
                 -subj /CN=console -CA middle.crt -CAkey middle.key -addext basicConstraints=CA:FALSE \
                 -addext 'subjectAltName=DNS:*.example.org' >{file}.crt
             cat {file}.crt middle.crt >{file}.pem"
        ));
    }

    pub fn path(&self, file: &str) -> String {
        format!("{}/{file}", self.folder)
    }

    fn set(&self, cluster: &Cluster, [name, chain, key]: [&str; 3], more: &[&str]) -> Result<String, String> {
        let set =
            ["certificate", "set", "--name", name, "--cert", &self.path(chain), "--key", &self.path(key)];
        cluster.try_cli(1, &[&set, more].concat())
    }

    fn install(&self, cluster: &Cluster, file: &str) -> String {
        self.set(cluster, [NAME, &format!("{file}.pem"), &format!("{file}.key")], &[])
            .expect("it is installed")
    }

    /// Returns the HTTP status that a client gets if it trusts only the root, and finds the name at `ip`.
    fn status(&self, ip: &str, url: &str, more: &[&str]) -> String {
        let trust = ["--cacert", &self.path("root.crt"), "--resolve", &format!("{NAME}:7402:{ip}")];
        status(url, &[&trust, more].concat())
    }

    /// Waits until `ip` presents exactly the chain in `file.pem`, and curl accepts it.
    fn wait_served(&self, ip: &str, file: &str) {
        let chain = self.shell(&format!("cat {file}.pem"));
        let fetch = format!(
            "openssl s_client -showcerts -connect {ip}:7402 -servername {NAME} | sed -n '/BEGIN CERT/,/END CERT/p'"
        );
        until(&format!("{ip} serves {file}"), LIMIT, || self.shell(&fetch) == chain);
        assert_eq!(self.status(ip, &url(NAME, "/v1/me"), &[]), "401");
    }
}

fn url(host: &str, path: &str) -> String {
    format!("https://{host}:7402{path}")
}

/// Returns the HTTP status, or 000 if there is no connection.
fn status(url: &str, more: &[&str]) -> String {
    let plain = ["-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", url];
    String::from_utf8_lossy(&command::output_of("curl", &[&plain, more].concat()).stdout).into_owned()
}

fn login_link(cluster: &Cluster, host: usize, field: &str) -> String {
    cluster.json(host, &["web-console"])[field].as_str().expect("a URL").to_owned()
}

fn remove_address(cluster: &Cluster, host: usize) {
    cluster.namespaces().ip(host, &["address", "del", &format!("192.0.2.{host}/32"), "dev", "lo"]);
}

fn token_file(cluster: &Cluster) -> String {
    cluster.dir(1).join("admin.token").display().to_string()
}

/// The hosts have management addresses in 192.0.2.0/24, which are absent at first. Storage must work without them. Once
/// they exist, the console answers only there, and a host can move to another such address.
#[test]
fn the_console_has_its_own_network_and_storage_does_not_need_it() {
    isolated(|| {
        // The hosts join while only the storage network connects them.
        let mut cluster = Cluster::with(Options { namespaces: true, management: true, ..Options::new(3) });
        for host in 1..=3 {
            remove_address(&cluster, host);
        }
        cluster.kill(2);
        cluster.start_host(2);
        cluster.fill(VOLUME, 0..8, 1);
        cluster.assert_content(2, VOLUME, &[(0..8, 1)]);

        let add_address = |cluster: &Cluster, host, ip: &str| {
            cluster.namespaces().ip(host, &["address", "add", &format!("{ip}/24"), "dev", "office"]);
            cluster.namespaces().ip(host, &["link", "set", "office", "up"]);
        };
        cluster.namespaces().plug(&[1, 2, 3], "office");
        (1..=3).for_each(|host| add_address(&cluster, host, &format!("192.0.2.{host}")));
        namespaces::enter(cluster.address(1));

        let answers = |ip| status(&url(ip, "/v1/me"), &["-k"]) == "401";
        until("the hosts listen", LIMIT, || answers("192.0.2.2") && answers("192.0.2.3"));
        assert!(login_link(&cluster, 2, "url").starts_with("https://192.0.2.2:7402/"));
        assert_eq!(cluster.json(1, &["host", "show", "2"])["api"], "192.0.2.2:7402");
        for path in ["/", "/login", "/v1/me", "/v1/join/../me"] {
            assert_eq!(status(&url(&namespaces::address(2), path), &["-k", "--path-as-is"]), "403", "{path}");
        }

        let token = token_file(&cluster);
        let remote = |cluster: &Cluster, host_id: &str, words: &[&str]| {
            cluster.try_cli(1, &[words, &["--connect", host_id, "--token-file", &token]].concat())
        };
        assert!(
            remote(&cluster, &namespaces::address(2), &["status"])
                .unwrap_err()
                .contains("management address")
        );

        let company = Company::new(&cluster);
        company.issue("good", EC, "-1d");
        company.install(&cluster, "good");

        cluster.kill(2);
        company.shell("sed -i s/192.0.2.2/192.0.2.22/ host2/holdfast.toml");
        add_address(&cluster, 2, "192.0.2.22");
        cluster.start_host(2);
        company.wait_served("192.0.2.22", "good");
        assert!(!answers("192.0.2.2"));

        // The first address of the name no longer answers.
        company.shell(&format!("printf '192.0.2.%s {NAME}\\n' 2 22 >hosts; mount --bind hosts /etc/hosts"));
        remote(&cluster, NAME, &["host", "ls"]).expect("the second address answers");
        for words in [&["host", "stop"][..], &["disk", "add", "/absent"]] {
            assert!(remote(&cluster, NAME, words).unwrap_err().contains("may be any host"));
        }
    });
}

#[test]
fn a_missing_management_address_is_an_alarm_until_it_appears() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, management: true, ..Options::new(1) });
        remove_address(&cluster, 1);
        cluster.kill(1);
        cluster.start_host(1);
        let code = "address-unusable";
        cluster.wait_alarm(1, code, "host-1 cannot listen on 192.0.2.1, because it lacks");
        cluster.namespaces().ip(1, &["address", "add", "192.0.2.1/24", "dev", "net"]);
        cluster.wait_healthy();
    });
}

#[test]
fn the_status_names_a_mistyped_address_for_clients_and_a_taken_port_for_pings() {
    let mut cluster = Cluster::start(1);
    cluster.kill(1);
    cluster.readdress(1, cluster.address(1).into(), "[listen]\nnbd = \"192.0.2.99\"\n");
    assert!(cluster.run(1, "config check").contains("this host lacks 192.0.2.99"));
    let pings = format!("{}:7400", cluster.address(1));
    let _taken = std::net::UdpSocket::bind(&pings).expect("the port is free");
    cluster.start_host(1);
    until("the status has both problems", LIMIT, || {
        let status = cluster.try_json(1, &["status"]).unwrap_or_default();
        let problems = status["problems"].to_string();
        problems.contains("cannot listen on 192.0.2.99, because it lacks")
            && problems.contains(&format!("on {pings}"))
    });
}

#[test]
fn a_daemon_waits_for_its_address_and_meanwhile_talks_to_nobody() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(3) });
        let [address, other] = [3, 33].map(|host| format!("{}/24", namespaces::address(host)));
        let incarnation = |cluster: &Cluster| {
            cluster.json(1, &["host", "show", "3"])["incarnation"].as_u64().expect("a number")
        };
        let before = incarnation(&cluster);

        cluster.kill(3);
        // With the other address, a copy of this host could take the place of the real one.
        cluster.namespaces().ip(3, &["address", "delete", &address, "dev", "net"]);
        cluster.namespaces().ip(3, &["address", "add", &other, "dev", "net"]);
        succeed("ip", &["netns", "exec", &namespaces::name(3), "sysctl", "net.ipv4.ip_nonlocal_bind=1"]);

        cluster.spawn(3);
        until("the daemon names the address", LIMIT, || cluster.log_tail(3).contains("this host lacks"));
        cluster.wait_down(1, 3);
        cluster.wait_alarm(1, "host-down", "");
        assert_eq!(incarnation(&cluster), before, "the daemon has registered");

        cluster.namespaces().ip(3, &["address", "delete", &other, "dev", "net"]);
        cluster.namespaces().ip(3, &["address", "add", &address, "dev", "net"]);
        cluster.wait_responsive(3);
        cluster.wait_healthy();
        assert!(cluster.is_running(3));
        until("the network checks pass", LIMIT, || cluster.try_cli(1, &["network", "check"]).is_ok());
    });
}

/// `Company` stands for a company's certificate authority. A login link answers with a redirect (303) once, and with 401
/// afterwards. Curl reports the status 000 when the TLS handshake fails.
#[test]
fn every_host_serves_the_certificate_and_its_renewal() {
    let mut cluster = Cluster::start(2);
    let company = Company::new(&cluster);
    company.issue("first", "genrsa -traditional 2048", "-1d");
    let said = company.install(&cluster, "first");
    let fingerprint = company.shell("openssl x509 -in first.crt -noout -fingerprint -sha256 | cut -d= -f2");
    assert!(said.contains(fingerprint.trim()), "{said}");

    // Joining hosts and the command line still find the pinned authority.
    cluster.add_host("1G", None);
    (1..=3).for_each(|host| company.wait_served(cluster.address(host), "first"));
    cluster.cli(1, &["host", "ls", "--connect", cluster.address(3), "--token-file", &token_file(&cluster)]);

    let link = login_link(&cluster, 1, "url");
    let jar = company.path("cookies");
    let second = cluster.address(2);
    assert_eq!(company.status(second, &link, &["-c", &jar]), "303");
    (1..=3).for_each(|host| assert_eq!(company.status(cluster.address(host), &link, &[]), "401"));
    assert_eq!(company.status(second, &link.replace("code=1-", "code=9-"), &[]), "401");
    assert_eq!(status(&login_link(&cluster, 1, "direct_url"), &["-k"]), "303");

    company.issue("renewed", "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384", "-1d");
    company.install(&cluster, "renewed");
    (1..=3).for_each(|host| company.wait_served(cluster.address(host), "renewed"));

    // An operator needs the console most when there is no quorum. A host flushes its commit position only with the next
    // change, so make another change first.
    cluster.cli(2, &["join-token", "create"]);
    cluster.cli(2, &["certificate", "show"]);
    cluster.kill_all();
    cluster.start_host(2);
    company.wait_served(cluster.address(2), "renewed");

    [1, 3].into_iter().for_each(|host| cluster.start_host(host));
    cluster.wait_healthy();

    let remove = |origin| {
        let request = ["-X", "DELETE", "-b", &jar, "-H", &format!("Origin: {}", url(origin, ""))];
        company.status(cluster.address(2), &url(NAME, "/v1/certificate"), &request)
    };
    assert_eq!(remove("other.example.org"), "403", "a page of another site is refused");
    assert_eq!(remove(NAME), "200");
    until("the certificate is gone", LIMIT, || {
        company.status(cluster.address(1), &url(NAME, "/"), &[]) == "000"
    });
    assert!(login_link(&cluster, 1, "url").starts_with(&url(cluster.address(1), "/")));
    cluster.cli(3, &["certificate", "rm"]);
}

/// Each case has a DNS name, a chain file and a key file, with the reason for their refusal. `shown` collects all output,
/// in which the private key may appear neither as PEM text nor as a list of bytes.
#[test]
fn bad_files_are_refused_and_the_key_is_never_shown() {
    let environment = vec![("HOLDFAST_LOG".into(), "debug".into())];
    let cluster = Cluster::with(Options { environment, ..Options::new(1) });
    let company = Company::new(&cluster);

    for (file, key, start) in
        [("good", EC, "-1d"), ("old", EC, "-400d"), ("early", EC, "+9d"), ("weak", "genrsa 1024", "-1d")]
    {
        company.issue(file, key, start);
    }
    company.shell(
        "openssl pkey -in good.key -aes128 -passout pass:secret >pkcs8.key
         openssl ec -in good.key -aes128 -passout pass:secret >legacy.key
         openssl x509 -in good.crt -outform der >good.der
         tr -d '\\n' <good.key >one-line.key
         ln -s /dev/zero endless
         seq 20000 | cat good.pem - >long.pem
         cat good.pem weak.crt >extra.pem
         cat middle.crt good.key good.crt middle.crt | sed 's/$/\\r/' >mixed.pem",
    );

    let mut shown = String::new();
    for (input, reason) in [
        (["192.0.2.1", "good.pem", "good.key"], "not a DNS name"),
        (["*.example.org", "good.pem", "good.key"], "not a DNS name"),
        (["hf.example.com", "good.pem", "good.key"], "names are [*.example.org]"),
        ([NAME, "good.pem", "old.key"], "the key belongs to no"),
        ([NAME, "old.pem", "old.key"], "has expired"),
        ([NAME, "early.pem", "early.key"], "not valid yet"),
        ([NAME, "weak.pem", "weak.key"], "not supported"),
        ([NAME, "good.pem", "pkcs8.key"], "is encrypted"),
        ([NAME, "good.pem", "legacy.key"], "is encrypted"),
        ([NAME, "good.pem", "one-line.key"], "not a private key"),
        ([NAME, "good.pem", "endless"], "more than 4 MiB"),
        ([NAME, "endless", "endless"], "more than 4 MiB"),
        ([NAME, "long.pem", "good.key"], "longer than"),
        ([NAME, "good.key", "good.pem"], "not a list of certificates"),
        ([NAME, "good.der", "good.key"], "convert DER with"),
        ([NAME, "extra.pem", "good.key"], "certificate 3 of the chain is not an issuer"),
    ] {
        let said = company.set(&cluster, input, &[]).unwrap_err();
        assert!(said.contains(reason) && said.contains("exit status: 2"), "{said}");
        shown += &said;
    }

    // One file with the key, a disordered chain and Windows line ends is accepted.
    let mixed = ["HF.Example.org.", "mixed.pem", "mixed.pem"];
    shown += &company.set(&cluster, mixed, &["--dry-run", "--json"]).unwrap();
    assert!(cluster.json(1, &["certificate", "show"])["certificate"].is_null());
    shown += &company.set(&cluster, mixed, &["--json"]).unwrap();
    company.wait_served(cluster.address(1), "good");

    until("the event is logged", LIMIT, || cluster.events("certificate-installed").len() == 1);
    // A support bundle takes the log and the events of a host.
    shown += &company.shell(&format!("cat host1/events/* '{}'", cluster.log(1).display()));

    let as_pem = company.shell("grep -A1 'BEGIN EC PRIVATE' good.key | tail -1");
    let as_bytes = company.shell("openssl ec -in good.key -outform der | od -An -tu1 -j8 -N12");
    assert!(!shown.contains(as_pem.trim()));
    assert!(!shown.replace(' ', "").contains(&Vec::from_iter(as_bytes.split_whitespace()).join(",")));
}

#[test]
fn an_expiring_certificate_sends_an_alarm_that_links_to_its_name() {
    let cluster = Cluster::start(1);
    let company = Company::new(&cluster);
    let web = WebServer::start(cluster.address(1));
    cluster.cli(1, &["alarm", "target", "add", "prometheus", "--alertmanager", &web.url()]);
    company.issue("ending", EC, "-355d");
    company.install(&cluster, "ending");
    let code = "console-certificate-expiring";
    cluster.wait_alarm(1, code, "the certificate for hf.example.org expires in");
    let link = url(NAME, &format!("/docs/problems/{code}"));
    until("the notification arrives", LIMIT, || web.posts().iter().any(|post| post.body.contains(&link)));
    assert_eq!(company.status(cluster.address(1), &link, &[]), "200");
    company.issue("renewed", EC, "-1d");
    company.install(&cluster, "renewed");
    cluster.wait_healthy();
}

#[test]
fn a_change_with_an_unknown_outcome_has_an_author() {
    let mut cluster = Cluster::start(2);
    let leader = cluster.leader();
    cluster.signal(3 - leader, Signal::Stop);
    let said = cluster.try_cli(leader, &["pool", "create", "fast"]).expect_err("no majority answers");
    assert_in_time(said.contains("may or may not"), "the leader stepped down before the request");
    cluster.signal(3 - leader, Signal::Cont);
    cluster.wait_event("outcome-unknown", "POST /v1/pools", "");
    assert!(cluster.events("outcome-unknown")[0]["actor"].to_string().contains("local-admin"));
}

#[test]
fn a_copy_of_a_host_stays_out_while_the_real_one_runs() {
    isolated(|| {
        let mut cluster = Cluster::start(2);
        let copy = cluster.folder().join("copy");
        let log = cluster.folder().join("copy.log");
        let script = r#"mkdir "$1"; tar -C "$0" --exclude='*.img' -c . | tar -C "$1" -xp
            sed -i "s/$2/127.0.0.99/" "$1/holdfast.toml""#;
        succeed(
            "sh",
            &["-ec", script, &cluster.dir(2).to_string_lossy(), &copy.to_string_lossy(), cluster.address(2)],
        );
        let _daemon = Daemon::start(binary(), &copy, &log, &[], None);
        until("the copy says why it serves nothing", LIMIT, || {
            std::fs::read_to_string(&log).is_ok_and(|text| text.contains("this host is a copy"))
        });
        assert!(cluster.is_running(2));
        cluster.kill(2);
        cluster.start_host(2);
        cluster.wait_healthy();
    });
}
