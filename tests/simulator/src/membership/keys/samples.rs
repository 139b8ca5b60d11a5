//! Secrets that were stored at some time, and must open for ever: a data key under the root key, and an access key.

use client::kms::{KeyService, KeyUse};
use crypto::data_key::DataKey;
use crypto::suite::gcm::GcmSuite;
use proto::encryption::DEFAULT_KEY;
use types::ids::BucketId;

use super::Outcome;
use super::nodes::Node;

const USE: KeyUse<'static> = KeyUse { name: DEFAULT_KEY, bucket: BucketId(1), context: b"sample" };
const SUITE: GcmSuite = GcmSuite::Aes256;

pub(super) struct Sample {
    data_key: DataKey,
    wrapped: Vec<u8>,
    access_key: String,
    secret_key: String,
}

impl Sample {
    pub async fn store(node: &Node) -> Outcome<Sample> {
        let kms = node.objects.kms();
        kms.create(DEFAULT_KEY).await?;
        let data_key = DataKey::draw(SUITE, |bytes| node.meta().platform().random().fill(bytes));
        let wrapped = kms.wrap(&USE, &data_key).await?;
        let key = node.objects.accounts().create_access_key("user").await?;
        Ok(Sample { data_key, wrapped, access_key: key.access_key, secret_key: key.secret_key.expose().clone() })
    }

    /// It needs no root key.
    pub async fn check_access_key(&self, node: &Node) -> Outcome {
        let key = node.objects.accounts().access_key(&self.access_key).await?.ok_or("an access key is gone")?;
        if *key.secret_key.expose() == self.secret_key {
            Ok(())
        } else {
            Err("an access key has another secret".into())
        }
    }

    pub async fn check_data_key(&self, node: &Node) -> Outcome {
        let key = node.objects.kms().unwrap(&USE, SUITE, &self.wrapped).await?;
        if key.secret.expose() == self.data_key.secret.expose() { Ok(()) } else { Err("a data key has changed".into()) }
    }
}
