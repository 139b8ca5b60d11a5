//! The handler that says what is encrypted, and who holds the keys.

use admin_api::encryption::{Encryption, GetEncryption};
use admin_api::error::ApiResult;
use admin_api::routes::Handle;

use super::AdminCall;

impl Handle<GetEncryption> for AdminCall {
    async fn handle(&self, _: GetEncryption) -> ApiResult<Encryption> {
        Ok(Encryption {})
    }
}
