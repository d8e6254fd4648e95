//! Tests logins at a real OpenID Connect provider (`tests/fixtures/oidc`), in a real browser.

use crate::management::{Company, EC};
use holdfast_tests::browser::Browser;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::command::succeed;
use holdfast_tests::process::{ChildGuard, binary, target_dir};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use serde_json::Value;
use std::net::TcpStream;
use std::process::Command;

/// A secret with characters that HTTP's basic authentication must encode.
const SECRET: &str = "sesame+%41:=\"&";
const SESSION: &str = "__Host-holdfast";

/// Two hosts and a provider. The provider uses the second host's address, so browsers treat it and the console as
/// different sites.
struct Site {
    cluster: Cluster,
    company: Company,
    console: String,
    issuer: String,
}

impl Site {
    fn new() -> Self {
        let cluster = Cluster::start(2);
        let company = Company::new(&cluster);
        let address = cluster.address(2);
        company.shell(&format!(
            "openssl {EC} >provider.key; echo '{SECRET}' >secret.txt; echo wrong >wrong.txt; echo a+b >odd.txt
             cat root.crt root.key >with-key.pem
             openssl req -x509 -key provider.key -subj /CN=id -CA root.crt -CAkey root.key \
                 -addext subjectAltName=IP:{address} >provider.crt"
        ));
        let console = format!("https://{}:7402", cluster.address(1));
        let issuer = format!("https://{address}:7443");
        Self { cluster, company, console, issuer }
    }

    fn start_provider(&self, algorithm: &str) -> ChildGuard {
        let installed = target_dir().join("oidc-provider");
        assert!(installed.exists(), "{} is missing; `./x test --all` installs it", installed.display());
        let mut node = Command::new("node");
        node.current_dir(self.cluster.folder())
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/oidc/provider.mjs"));
        node.arg(installed).args([&self.issuer, algorithm]);
        node.args(["corp", "other"].map(|name| self.url(&format!("{name}/callback"))));
        let provider = ChildGuard(node.spawn().expect("Node.js is installed"));
        until("the provider listens", LIMIT, || TcpStream::connect(&self.issuer["https://".len()..]).is_ok());
        provider
    }

    fn url(&self, rest: &str) -> String {
        format!("{}/login/oidc/{rest}", self.console)
    }

    fn add(&self, name: &str, issuer: &str, secret: &str, ca: &str) -> Result<String, String> {
        let add = ["login-provider", "add", name, "--issuer", issuer, "--client-id=holdfast"];
        let files = ["--secret-file", &self.company.path(secret), "--ca", &self.company.path(ca)];
        self.cluster.try_cli(1, &[&add[..], &files].concat())
    }

    fn add_with_grant(&self) {
        // The provider calls itself without the slash.
        self.add("corp", &format!("{}/", self.issuer), "secret.txt", "root.crt").expect("it is added");
        self.cluster.cli(1, &["grant", "add", "--provider=corp", "--group=Help Desk", "--role=operator"]);
    }

    /// Runs curl, with the console's address leading to `host`.
    fn curl(&self, host: usize, arguments: &[&str]) -> String {
        let route = format!(":7402:{}:7402", self.cluster.address(host));
        succeed("curl", &[&["-ks", "--noproxy", "*", "--connect-to", &route], arguments].concat())
    }

    fn me(&self, host: usize, cookies: &str) -> Value {
        serde_json::from_str(&self.curl(host, &["-b", cookies, &format!("{}/v1/me", self.console)]))
            .expect("JSON")
    }

    /// Starts a login at the first host and submits the provider's forms. Returns the URL that leads back to the console.
    fn way_back(&self, jar: &str) -> String {
        self.way_back_as("id-7", jar)
    }

    fn way_back_as(&self, subject: &str, jar: &str) -> String {
        let login = format!("prompt=login&login={subject}&password=any");
        let mut forms = [login.as_str(), "prompt=consent"].into_iter();
        let mut url = self.url("corp");
        while !url.starts_with(&self.url("corp/callback")) {
            let mut arguments = vec!["-b", jar, "-c", jar, "-o", "/dev/null", "-w", "%{redirect_url}", &url];
            if url.contains("/interaction/") {
                arguments.extend(["-d", forms.next().expect("the provider has two forms")]);
            }
            url = self.curl(1, &arguments);
        }
        url
    }
}

#[track_caller]
fn assert_says(text: String, words: &str) {
    assert!(text.contains(words), "{words:?} is not in: {text}");
}

/// Alice has the ID `id-7` and 601 groups at an OpenID Connect provider. As `corp`, that provider has a grant which makes
/// one of her groups operators. Added again as `other`, it gives her no role until a grant names her ID.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn a_person_of_a_provider_has_only_the_roles_of_their_groups() {
    let site = Site::new();
    let cluster = &site.cluster;
    let _provider = site.start_provider("RS256");
    site.add_with_grant();

    let mut browser = Browser::start();
    browser.open(&format!("{}/volumes", site.console));
    browser.wait_text(&["Log in with corp"]);
    browser.evaluate("document.querySelector('a[href^=\"/login/oidc/corp\"]').click()");
    browser.wait_text(&["Sign-in", "Cancel"]);
    browser.evaluate("f = document.forms[0]; f.login.value = 'id-7'; f.password.value = 'any'; f.submit()");
    browser.wait_text(&["Continue"]);
    browser.evaluate("document.forms[0].submit()");
    browser.wait_text(&["corp:alice", "Volumes"]);
    assert_eq!(browser.evaluate("location.pathname"), "/volumes");

    let cookie = format!("{SESSION}={}", browser.cookie(SESSION).expect("a session"));
    assert!(cookie.len() < 500, "601 groups do not fill the cookie: {cookie}");
    assert_eq!(site.me(1, &cookie)["role"], "operator");

    // A grant matches neither the group of another provider, nor a name that a person could choose.
    site.add("other", &site.issuer, "secret.txt", "root.crt").expect("it is added");
    cluster.cli(1, &["grant", "add", "--provider=other", "--user=alice", "--role=admin"]);
    browser.open(&site.url("other"));
    browser.wait_text(&["no role in this cluster", "Help Desk", "581 more", "id-7", "holdfast grant add"]);
    cluster.wait_event("login-without-role", "other:alice", "");

    cluster.cli(1, &["grant", "add", "--provider=other", "--user=id-7", "--role=viewer"]);
    browser.open(&site.url("other?token=true"));
    browser.wait_text(&["Your token"]);
    let token = browser.evaluate("document.querySelector('pre').innerText");
    let login = format!("{} login --provider other --connect {}", binary().display(), cluster.address(1));
    assert_says(
        site.company.shell(&format!("echo {token} | XDG_CONFIG_HOME=$PWD {login}")),
        "as other:alice",
    );

    cluster.cli(1, &["login-provider", "rm", "corp", "--yes"]);
    until("the session ends on all hosts", LIMIT, || {
        (1..=2).all(|host| site.me(host, &cookie)["role"].is_null())
    });

    site.add_with_grant();
    assert!(site.me(1, &cookie)["role"].is_null(), "a new provider of that name revives no session");
}

/// A login through OpenID Connect begins on one host and may finish on another. `jar` and `thief` are the cookie files of
/// two browsers. `way_back` begins a login and returns the URL to which the provider redirects. An empty response means
/// success.
#[test]
fn a_login_ends_on_any_host_and_a_failing_provider_is_reported() {
    let mut site = Site::new();
    let Site { cluster, company, issuer, .. } = &site;
    let provider = site.start_provider("RS256");

    for (issuer, secret, ca, words) in [
        (issuer, "secret.txt", "middle.crt", "certificate"),
        (issuer, "secret.txt", "with-key.pem", "without a key"),
        (issuer, "wrong.txt", "root.crt", "refuses the client ID or the client secret"),
        (issuer, "odd.txt", "root.crt", "only letters and digits"),
        (&format!("{issuer}/tenant"), "secret.txt", "root.crt", "calls itself"),
        (&format!("{issuer}/keyless"), "secret.txt", "root.crt", "publishes no signing key"),
        (
            &format!("{issuer}/.well-known/openid-configuration"),
            "secret.txt",
            "root.crt",
            "URL without /.well",
        ),
        (&format!("{issuer}/huge"), "secret.txt", "root.crt", "longer than 512 KiB"),
        (&issuer.replace("https", "http"), "secret.txt", "root.crt", "must be an https URL"),
    ] {
        assert_says(site.add("corp", issuer, secret, ca).expect_err(words), words);
    }

    site.add_with_grant();
    let jar = &company.path("jar");
    let thief = &company.path("thief");
    let back = site.way_back(jar);
    let thiefs_back = site.way_back(thief);
    until("the second host knows the grant", LIMIT, || {
        cluster.cli(2, &["grant", "ls"]).contains("Help Desk")
    });

    // A thief can use neither the victim's URL, nor the victim's code within a login of their own.
    assert_says(site.curl(2, &["-b", thief, &back]), "another browser");
    let (url_with_victims_code, _) = back.split_once('&').expect("a code");
    let (_, thiefs_state) = thiefs_back.split_once('&').expect("a state");
    let stolen_code = format!("{url_with_victims_code}&{thiefs_state}");
    assert_says(site.curl(2, &["-b", thief, &stolen_code]), "invalid_grant");

    assert_eq!(site.curl(2, &["-b", jar, "-c", jar, &back]), "");
    assert_says(site.me(1, jar)["actor"].to_string(), "corp:alice");
    assert_says(site.curl(1, &["-b", jar, &back]), "invalid_grant");

    // The userinfo endpoint refuses these three people. Only the first has groups in the ID token.
    let log_in = |subject: &str| {
        let jar = &company.path(subject);
        site.curl(1, &["-b", jar, "-c", jar, &site.way_back_as(subject, jar)])
    };
    assert_eq!(log_in("listed"), "");
    assert_eq!(site.me(1, &company.path("listed"))["role"], "operator");
    assert_says(log_in("silent"), "its userinfo endpoint refuses to answer");
    assert_says(log_in("overage"), "only the groups that are assigned to this application");
    cluster.wait_event("login-provider-failed", "corp", "a group overage");

    // The hosts still have the old key when the provider returns with another one. It now signs its userinfo too.
    drop(provider);
    let provider = site.start_provider("ES256");
    assert_eq!(site.curl(1, &["-b", jar, "-c", jar, &site.way_back(jar)]), "");

    let signal = |name| succeed("kill", &["-s", name, &provider.0.id().to_string()]);
    signal("STOP");
    assert_says(site.curl(1, &["-b", jar, &back]), "does not work at the moment");
    cluster.wait_event("login-provider-failed", "corp", "(28)");
    until("the leader finds the failure", LIMIT, || {
        cluster.json(cluster.leader(), &["status"])["problems"].to_string().contains("login-provider-failing")
    });
    assert_eq!(site.me(1, jar)["role"], "operator");
    signal("CONT");

    assert_says(cluster.cli(1, &["trust", "reset", "--yes"]), "client secret of login provider corp");
    assert!(site.me(1, jar)["role"].is_null());
    assert_says(site.curl(1, &[&site.url("corp")]), "does not work at the moment");

    let shown =
        cluster.json(1, &["login-provider", "set", "corp", "--secret-file", &company.path("secret.txt")]);
    assert_eq!(site.curl(1, &["-b", jar, "-c", jar, &site.way_back(jar)]), "");
    assert_eq!(site.me(1, jar)["role"], "operator");

    // The client secret, which contains `sesame`, must appear nowhere.
    let log = std::fs::read_to_string(cluster.log(1)).expect("a log");
    assert!(!format!("{shown}{log}{}", cluster.json(1, &["events", "--last", "1000"])).contains("sesame"));

    // A host without a majority cannot know whether the grant still exists.
    let leader = site.cluster.leader();
    let back = site.way_back(jar);
    let alone = leader % 2 + 1;
    site.cluster.kill(leader);
    assert_eq!(site.curl(alone, &["-b", jar, "-c", jar, &back]), "");
    assert_eq!(site.me(alone, jar)["role"], "viewer");
}
