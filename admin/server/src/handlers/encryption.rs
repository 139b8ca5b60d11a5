//! The handler that says what is encrypted, and who holds the keys.

use admin_api::encryption::{Encryption, GetEncryption};
use admin_api::error::ApiResult;
use admin_api::routes::Handle;

use super::AdminCall;
use super::errors::unavailable;
use crate::monitor::{encryption, findings};

impl Handle<GetEncryption> for AdminCall {
    async fn handle(&self, _: GetEncryption) -> ApiResult<Encryption> {
        let survey = self.parts.monitor.survey().await.map_err(unavailable)?;
        Ok(encryption::describe(&survey, findings::secrets::all(&survey.health)))
    }
}
