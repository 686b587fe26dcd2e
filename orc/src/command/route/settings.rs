//! `orc route set`: reads its flags, and shows the settings.

use std::path::PathBuf;
use std::time::Duration;

use client::cluster::limits::ROUTE_SETTINGS_BYTES;
use client::cluster::routes::{AcmeSettings, Front, Settings};
use client::failure::{Context, Failure, Outcome};
use client::project::files::DiskFiles;
use compose_spec::Files;
use ipnet::{IpNet, Ipv4Net};

use crate::output::Output;
use crate::output::table::Table;

const LONGEST_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Flags of `orc route set`.
#[derive(Debug, clap::Args)]
pub(crate) struct SetArgs {
    /// Host port for HTTP [default: 80, or 8080 in rootless mode]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Host port for HTTPS [default: 443, or 8443 in rootless mode]
    #[arg(long, value_name = "PORT")]
    https_port: Option<u16>,
    /// HTTP port that clients use, if a router or load balancer forwards it [default: --http-port]
    #[arg(long, value_name = "PORT")]
    public_http_port: Option<String>,
    /// HTTPS port that clients use, for redirects and printed URLs [default: --https-port]
    #[arg(long, value_name = "PORT")]
    public_https_port: Option<String>,
    /// Host port for a load balancer's health checks, which fail on a drained node
    #[arg(long, value_name = "PORT")]
    health_port: Option<String>,
    /// Run the reverse proxy on matching nodes, such as `node.labels.edge==true` [default: the managers]
    #[arg(long, value_name = "CONDITIONS", value_delimiter = ',')]
    constraint: Option<Vec<String>>,
    /// Take the client's address and scheme from the `X-Forwarded-*` headers of these IP addresses or subnets
    #[arg(long, value_name = "SUBNETS", value_delimiter = ',')]
    trusted_proxies: Option<Vec<String>>,
    /// Require a PROXY protocol header (version 1 or 2) from these IP addresses or subnets
    #[arg(long, value_name = "SUBNETS", value_delimiter = ',')]
    proxy_protocol: Option<Vec<String>>,
    /// IPv4 subnet from which the reverse proxy connects to services [default: a free one]
    #[arg(long, value_name = "SUBNET")]
    subnet: Option<String>,
    /// Close a client's connection after this time without a request [default: 75s]
    #[arg(long, value_name = "DURATION")]
    idle_timeout: Option<String>,
    /// End a request after this time without any data [default: 10m]
    #[arg(long, value_name = "DURATION")]
    request_timeout: Option<String>,
    /// Close a WebSocket after this time without any data [default: 1h]
    #[arg(long, value_name = "DURATION")]
    websocket_timeout: Option<String>,
    /// Log each request; `orc route logs` shows the log
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    access_log: Option<bool>,
    /// ACME directory URL of the certificate authority (CA) [default: Let's Encrypt]
    #[arg(long, value_name = "URL")]
    acme_directory: Option<String>,
    /// PEM file with the CA certificates to trust for the ACME directory URL
    #[arg(long, value_name = "FILE")]
    acme_ca: Option<String>,
    /// ACME profile of new certificates, such as `shortlived` [default: the CA's choice]
    #[arg(long, value_name = "NAME")]
    acme_profile: Option<String>,
    /// Key ID for external account binding (EAB), if the CA requires it
    #[arg(long, value_name = "ID")]
    acme_eab_key_id: Option<String>,
    /// Secret from `orc secret create` that holds the HMAC key for external account binding
    #[arg(long, value_name = "NAME")]
    acme_eab_secret: Option<String>,
    /// Contact email address for the ACME account
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// Answer ACME DNS-01 challenges with this executable
    ///
    /// The executable must exist at this absolute path on every manager.
    #[arg(long, value_name = "PATH")]
    dns_program: Option<String>,
    /// Use `--dns-program` only for these domains [default: all]
    #[arg(long, value_name = "DOMAINS", value_delimiter = ',')]
    dns_domains: Option<Vec<String>>,
}

pub(super) fn show(settings: &Settings, output: &Output) {
    let (acme, (http, https)) = (&settings.acme, settings.ports());
    let front = &settings.front;
    let subnets = |all: &[IpNet]| Vec::from_iter(all.iter().map(IpNet::to_string)).join(",");
    let port = |port: Option<u16>| port.map(|port| port.to_string()).unwrap_or_default();
    let time = |ms: Option<u64>| ms.map(|ms| format!("{}s", ms / 1_000)).unwrap_or_default();
    let roots = acme.roots.matches("BEGIN CERTIFICATE").count();
    let mut table = Table::new(&["SETTING", "VALUE"]);
    for (name, value) in [
        ("http-port", http.to_string()),
        ("https-port", https.to_string()),
        ("public-http-port", port(front.public_http_port)),
        ("public-https-port", port(front.public_https_port)),
        ("health-port", port(front.health_port)),
        ("constraint", settings.constraints.join(",")),
        ("trusted-proxies", subnets(&settings.trusted_proxies)),
        ("proxy-protocol", subnets(&front.proxy_protocol)),
        (
            "subnet",
            settings.subnet.iter().map(Ipv4Net::to_string).collect(),
        ),
        ("idle-timeout", time(front.idle_timeout_ms)),
        ("request-timeout", time(front.request_timeout_ms)),
        ("websocket-timeout", time(front.websocket_timeout_ms)),
        ("access-log", settings.access_log.to_string()),
        ("acme-directory", acme.directory().to_owned()),
        (
            "acme-ca",
            if roots == 0 {
                String::new()
            } else {
                format!("{roots} in PEM")
            },
        ),
        ("acme-profile", acme.profile.clone()),
        ("acme-eab-key-id", acme.eab_key_id.clone()),
        ("acme-eab-secret", acme.eab_secret.clone()),
        ("email", acme.email.clone()),
        ("dns-program", acme.dns_program.clone()),
        ("dns-domains", acme.dns_domains.join(",")),
    ] {
        if !value.is_empty() {
            table.row([name.to_owned(), value]);
        }
    }
    output.table(&table);
}

impl SetArgs {
    pub(super) fn change(&self, mut settings: Settings) -> Outcome<Settings> {
        if self.http_port.or(self.https_port).is_some() {
            let (http, https) = settings.ports();
            settings.ports = Some((
                self.http_port.unwrap_or(http),
                self.https_port.unwrap_or(https),
            ));
        }
        settings.access_log = self.access_log.unwrap_or(settings.access_log);
        set_list(
            &mut settings.constraints,
            &self.constraint,
            "a condition",
            |text| Some(text.to_owned()),
        )?;
        set_subnets(&mut settings.trusted_proxies, &self.trusted_proxies)?;
        let subnet = |text: &str| Some(text.parse::<Ipv4Net>().ok()?.trunc());
        set_value(
            &mut settings.subnet,
            &self.subnet,
            "an IPv4 subnet with at least 16 addresses, such as `172.30.0.0/24`",
            |text| subnet(text).filter(|subnet| subnet.prefix_len() <= 28),
        )?;
        self.change_front(&mut settings.front)?;
        self.change_acme(&mut settings.acme)?;
        Ok(settings)
    }

    fn change_front(&self, front: &mut Front) -> Outcome {
        set_subnets(&mut front.proxy_protocol, &self.proxy_protocol)?;
        for (value, flag) in [
            (&mut front.health_port, &self.health_port),
            (&mut front.public_http_port, &self.public_http_port),
            (&mut front.public_https_port, &self.public_https_port),
        ] {
            set_value(value, flag, "a port", |text| {
                text.parse().ok().filter(|port| *port > 0)
            })?;
        }
        for (value, flag) in [
            (&mut front.idle_timeout_ms, &self.idle_timeout),
            (&mut front.request_timeout_ms, &self.request_timeout),
            (&mut front.websocket_timeout_ms, &self.websocket_timeout),
        ] {
            set_value(value, flag, "a duration from `1s` to `168h`", |text| {
                let time = Duration::from_nanos(units::parse_duration(text).ok()?.try_into().ok()?);
                (time.as_secs() > 0 && time <= LONGEST_TIMEOUT).then(|| time.as_secs() * 1_000)
            })?;
        }
        Ok(())
    }

    fn change_acme(&self, acme: &mut AcmeSettings) -> Outcome {
        for (value, flag, expected) in [
            (
                &mut acme.profile,
                &self.acme_profile,
                "the name of a profile",
            ),
            (&mut acme.eab_key_id, &self.acme_eab_key_id, "a key ID"),
            (
                &mut acme.eab_secret,
                &self.acme_eab_secret,
                "the name of a secret",
            ),
        ] {
            set_text(value, flag, expected, |text| !text.contains(' '))?;
        }
        set_list(
            &mut acme.dns_domains,
            &self.dns_domains,
            "a domain",
            |text| Some(text.to_ascii_lowercase()).filter(|name| compose_spec::is_host_name(name)),
        )?;
        set_text(
            &mut acme.directory,
            &self.acme_directory,
            "a URL with `https://`",
            |text| text.starts_with("https://"),
        )?;
        set_text(&mut acme.email, &self.email, "an email address", |text| {
            text.contains('@')
        })?;
        set_text(
            &mut acme.dns_program,
            &self.dns_program,
            "an absolute path",
            |text| text.starts_with('/'),
        )?;
        match self.acme_ca.as_deref() {
            None => {}
            Some("") => acme.roots.clear(),
            Some(path) => acme.roots = read_roots(path)?,
        }
        Ok(())
    }
}

fn invalid(text: &str, expected: &str) -> Failure {
    Failure::new(format!("`{}` is not {expected}", text.escape_debug()))
}

fn set_text(
    value: &mut String,
    flag: &Option<String>,
    expected: &str,
    is_valid: fn(&str) -> bool,
) -> Outcome {
    match flag {
        Some(text) if text.contains(char::is_control) || !(text.is_empty() || is_valid(text)) => {
            return Err(invalid(text, expected));
        }
        Some(text) => value.clone_from(text),
        None => {}
    }
    Ok(())
}

fn set_value<T>(
    value: &mut Option<T>,
    flag: &Option<String>,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Outcome {
    match flag.as_deref() {
        None => {}
        Some("") => *value = None,
        Some(text) => *value = Some(parse(text).ok_or_else(|| invalid(text, expected))?),
    }
    Ok(())
}

fn set_subnets(list: &mut Vec<IpNet>, flag: &Option<Vec<String>>) -> Outcome {
    set_list(
        list,
        flag,
        "an address or a subnet",
        compose_spec::parse_subnet,
    )
}

fn set_list<T>(
    list: &mut Vec<T>,
    flag: &Option<Vec<String>>,
    expected: &str,
    parse: fn(&str) -> Option<T>,
) -> Outcome {
    if let Some(texts) = flag {
        let texts = texts
            .iter()
            .map(|text| text.trim())
            .filter(|text| !text.is_empty());
        *list = texts
            .map(|text| parse(text).ok_or_else(|| invalid(text, expected)))
            .collect::<Outcome<_>>()?;
    }
    Ok(())
}

fn read_roots(path: &str) -> Outcome<String> {
    let doing = || format!("cannot read the certificates in `{path}`");
    let pem = DiskFiles::default()
        .read(&PathBuf::from(path), ROUTE_SETTINGS_BYTES)
        .doing(doing)?;
    let text = units::decode_text(&pem).doing(doing)?;
    // Readers see the settings.
    match client::api::x509::Leaf::of_pem(text.as_bytes()).is_some()
        && !text.contains("PRIVATE KEY")
    {
        true => Ok(text),
        false => Err(Failure::new(format!(
            "{}: it must contain PEM-encoded certificates, and no key",
            doing()
        ))),
    }
}
