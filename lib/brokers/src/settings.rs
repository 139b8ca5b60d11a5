//! The URL of a broker, and the credentials for it. Pure.

use crypto::scram::ScramHash;
use s3_client::egress::HostPort;
use s3_client::uri::{self, Query};

/// AMQP's limit for a name. Kafka's is a little lower, and its brokers say so.
const NAME_LEN_MAX: usize = 255;

#[derive(Clone)]
pub struct BrokerSettings {
    /// They are tried in this order.
    pub(crate) servers: Vec<HostPort>,
    pub(crate) has_tls: bool,
    pub(crate) route: BrokerRoute,
    pub(crate) login: BrokerLogin,
}

#[derive(Clone, Default)]
pub struct BrokerLogin {
    pub user: Option<String>,
    pub password: Option<String>,
    /// NATS takes a token in place of user and password.
    pub token: Option<String>,
}

#[derive(Clone)]
pub(crate) enum BrokerRoute {
    Nats(NatsRoute),
    Amqp(AmqpRoute),
    Kafka(KafkaRoute),
}

#[derive(Clone)]
pub(crate) struct NatsRoute {
    pub subject: String,
    /// A message is confirmed only when a stream has stored it.
    pub has_stream: bool,
}

#[derive(Clone)]
pub(crate) struct AmqpRoute {
    pub virtual_host: String,
    pub exchange: String,
    pub routing_key: String,
}

#[derive(Clone)]
pub(crate) struct KafkaRoute {
    pub topic: String,
    /// Without it a password is sent by SASL PLAIN.
    pub scram: Option<ScramHash>,
}

struct UrlScheme {
    name: &'static str,
    protocol: &'static str,
    port: u16,
    route: fn(String, &Query) -> Result<BrokerRoute, String>,
}

/// A scheme has TLS unless it is named as its protocol.
const SCHEMES: [UrlScheme; 6] = [
    UrlScheme { name: "nats", protocol: "nats", port: 4222, route: nats_route },
    UrlScheme { name: "nats+tls", protocol: "nats", port: 4222, route: nats_route },
    UrlScheme { name: "amqp", protocol: "amqp", port: 5672, route: amqp_route },
    UrlScheme { name: "amqps", protocol: "amqp", port: 5671, route: amqp_route },
    UrlScheme { name: "kafka", protocol: "kafka", port: 9092, route: kafka_route },
    UrlScheme { name: "kafka+tls", protocol: "kafka", port: 9093, route: kafka_route },
];

/// `nats`, `amqp` or `kafka`, if the URL has the scheme of a broker.
pub fn protocol_of(url: &str) -> Option<&'static str> {
    scheme_of(url).map(|scheme| scheme.protocol)
}

impl BrokerSettings {
    /// An error says what is wrong without quoting the URL, in which there may be a password.
    pub fn new(url: &str, login: BrokerLogin) -> Result<BrokerSettings, String> {
        let scheme =
            scheme_of(url).ok_or("a broker's URL begins with nats, nats+tls, amqp, amqps, kafka or kafka+tls")?;
        require(!url.contains(['@', '#']), "the URL must have no '@' and no '#'; give user and password beside it")?;
        let rest = &url[scheme.name.len() + "://".len()..];
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
        let servers = hosts.split(',').map(|host| HostPort::parse(host, scheme.port)).collect::<Option<_>>();
        let servers = servers.ok_or("the URL needs HOST or HOST:PORT, or several with commas between them")?;
        let (path, query) =
            uri::decode_text_path(path).zip(Query::parse(query)).ok_or("the URL has a broken escape")?;
        let are_short =
            query.pairs().iter().map(|(_, value)| value).chain([&path]).all(|name| name.len() <= NAME_LEN_MAX);
        require(are_short, "a name in the URL has more than 255 bytes")?;
        require(login.user.is_some() == login.password.is_some(), "user and password belong together")?;
        let takes_token = scheme.protocol == "nats" && login.user.is_none();
        require(login.token.is_none() || takes_token, "only NATS takes a token, in place of user and password")?;
        require(login.user.is_some() || !query.has("sasl"), "sasl needs a user and a password")?;
        require(login.user.is_some() || scheme.protocol != "amqp", "AMQP needs a user and a password")?;
        Ok(BrokerSettings {
            servers,
            has_tls: scheme.name != scheme.protocol,
            route: (scheme.route)(path, &query)?,
            login,
        })
    }

    pub fn has_tls(&self) -> bool {
        self.has_tls
    }
}

impl BrokerLogin {
    /// The one message of SASL PLAIN.
    pub(crate) fn plain(&self) -> String {
        format!("\0{}\0{}", self.user.as_deref().unwrap_or(""), self.password.as_deref().unwrap_or(""))
    }
}

fn scheme_of(url: &str) -> Option<&'static UrlScheme> {
    let (name, _) = url.split_once("://")?;
    SCHEMES.iter().find(|scheme| scheme.name == name)
}

fn nats_route(subject: String, query: &Query) -> Result<BrokerRoute, String> {
    allow_parameters(query, &["jetstream"])?;
    let is_forbidden = |letter: char| letter.is_whitespace() || letter.is_control() || "*>".contains(letter);
    let is_subject = subject.split('.').all(|word| !word.is_empty() && !word.contains(is_forbidden));
    require(is_subject, "the path must be a subject, without spaces or wildcards")?;
    let has_stream = query.get("jetstream").map_or(Ok(false), str::parse).map_err(|_| "jetstream is true or false")?;
    Ok(BrokerRoute::Nats(NatsRoute { subject, has_stream }))
}

fn amqp_route(path: String, query: &Query) -> Result<BrokerRoute, String> {
    allow_parameters(query, &["exchange", "routing_key"])?;
    let exchange = query.get("exchange").unwrap_or("").to_owned();
    let routing_key = query.get("routing_key").unwrap_or("").to_owned();
    require(!exchange.is_empty() || !routing_key.is_empty(), "the URL needs ?exchange=NAME, or ?routing_key=QUEUE")?;
    Ok(BrokerRoute::Amqp(AmqpRoute {
        virtual_host: if path.is_empty() { "/".into() } else { path },
        exchange,
        routing_key,
    }))
}

fn kafka_route(topic: String, query: &Query) -> Result<BrokerRoute, String> {
    allow_parameters(query, &["sasl"])?;
    let is_topic =
        !topic.is_empty() && topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    require(is_topic, "the path must be a topic of letters, digits, '-', '_' and '.'")?;
    let scram = match query.get("sasl").unwrap_or("plain").to_ascii_lowercase().as_str() {
        "plain" => None,
        "scram-sha-256" => Some(ScramHash::Sha256),
        "scram-sha-512" => Some(ScramHash::Sha512),
        _ => return Err("sasl is plain, scram-sha-256 or scram-sha-512".into()),
    };
    Ok(BrokerRoute::Kafka(KafkaRoute { topic, scram }))
}

fn allow_parameters(query: &Query, known: &[&str]) -> Result<(), String> {
    let is_known = query.pairs().iter().all(|(name, _)| known.contains(&name.as_str()) && query.count(name) == 1);
    require(is_known, &format!("this URL takes only {}, once", known.join(" and ")))
}

fn require(is_valid: bool, why: &str) -> Result<(), String> {
    if is_valid { Ok(()) } else { Err(why.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::{BrokerLogin, BrokerSettings};

    fn read(url: &str) -> Result<BrokerSettings, String> {
        BrokerSettings::new(url, BrokerLogin { user: Some("u".into()), password: Some("p".into()), token: None })
    }

    #[test]
    fn ports_and_tls_follow_from_the_scheme() {
        let settings = read("amqps://a,[::1]:7/?exchange=e").unwrap();
        assert_eq!(Vec::from_iter(settings.servers.iter().map(ToString::to_string)), ["a:5671", "[::1]:7"]);
        assert!(settings.has_tls && !read("kafka://a/t").unwrap().has_tls);
    }

    #[test]
    fn a_bad_url_is_refused_without_being_quoted() {
        let urls = "nats://a nats://a/x%0D%0APUB nats://a/x.* nats://a/x..y nats://u:hidden@a/x nats://a:0/x nats://a,/x \
                    nats://a/x?jetstream=yes amqp://a amqp://a?queue=q kafka://a/t/u kafka://a/t?sasl=gssapi mqtt://a/x";
        for url in urls.split(' ') {
            assert!(read(url).is_err_and(|why| !why.contains("hidden")), "{url}");
        }
    }
}
