//! Reads and creates Secrets in the namespace of this pod, with the token of its service account. It never changes one.

use std::collections::BTreeMap;
use std::path::Path;

use cli::failure::Failure;
use crypto::hash::base64_decode;
use platform::Platform;
use platform::tls::ClientTls;
use s3_client::egress::{Egress, Url};
use serde_json::{Value, json};

const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
const MANAGER: &str = "bixi-csi-keys";

pub struct Secrets {
    egress: Egress,
    url: String,
    token: String,
}

pub struct StoredSecret {
    pub data: BTreeMap<String, String>,
    /// Otherwise an operator has made it.
    pub is_generated: bool,
}

impl Secrets {
    pub fn of_pod(platform: &Platform, service_account: &Path) -> Result<Secrets, Failure> {
        let outside =
            |what: &str| Failure::usage(format!("this runs in a pod with a service account, and {what} is missing"));
        let file = |name: &str| std::fs::read_to_string(service_account.join(name)).map_err(|_| outside(name));
        let variable = |name: &str| std::env::var(name).map_err(|_| outside(name));
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let in_url = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        let url = format!(
            "https://{in_url}:{}/api/v1/namespaces/{}/secrets",
            variable("KUBERNETES_SERVICE_PORT")?,
            file("namespace")?.trim()
        );
        let tls = ClientTls::with_system_roots(file("ca.crt")?.as_bytes(), None)
            .map_err(|error| Failure::caused("ca.crt", &error))?;
        Ok(Secrets {
            egress: Egress::new(platform, vec![host], Some(tls)),
            url,
            token: file("token")?.trim().to_owned(),
        })
    }

    /// The Secret of this name. If there is none, it is made with `data`.
    pub async fn get_or_create(&self, name: &str, data: Value) -> Result<StoredSecret, Failure> {
        let new = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name, "labels": { MANAGED_BY: MANAGER } }, "stringData": data });
        let found = match self.call("GET", &format!("/{}", s3_client::uri::encode(name)), String::new()).await {
            Err(failure) if failure.is_not_found() => self.call("POST", "", new.to_string()).await?,
            found => found?,
        };
        let decoded = |(key, value): (&String, &Value)| {
            Some((key.clone(), String::from_utf8(base64_decode(value.as_str()?)?).ok()?))
        };
        let data = found["data"].as_object().into_iter().flatten().filter_map(decoded).collect();
        Ok(StoredSecret { data, is_generated: found["metadata"]["labels"][MANAGED_BY] == MANAGER })
    }

    async fn call(&self, method: &str, path: &str, body: String) -> Result<Value, Failure> {
        let unreachable = |error| Failure::unavailable(format!("cannot call Kubernetes: {error}"));
        let url = Url::parse(&format!("{}{path}", self.url)).map_err(unreachable)?;
        let headers = [
            ("authorization".into(), format!("Bearer {}", self.token)),
            ("content-type".into(), "application/json".into()),
        ];
        let (status, body) = self.egress.fetch(method, &url, &headers, body.into()).await.map_err(unreachable)?;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        let text = || format!("Kubernetes answers {status}: {}", answer["message"]);
        match status.as_u16() {
            200..300 => Ok(answer),
            404 => Err(Failure::not_found(text())),
            _ => Err(Failure::failed(text())),
        }
    }
}
