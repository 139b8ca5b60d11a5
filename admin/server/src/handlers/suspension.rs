//! The handler that suspends and resumes accounts.

use std::time::Duration;

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::usage::{AccountState, SuspendAccount};
use proto::operations::Body;
use proto::tenant::{self, AskSuspension};
use proto::{ask, level};
use types::ids::Partition;
use types::names::ROOT_ACCOUNT;

use super::AdminCall;
use super::errors::meta_error;

const PATIENCE: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(50);

impl Handle<SuspendAccount> for AdminCall {
    async fn handle(&self, SuspendAccount { account, suspended, dry_run }: SuspendAccount) -> ApiResult<AccountState> {
        if account == ROOT_ACCOUNT {
            return Err(ApiError::invalid("the root account cannot be suspended"));
        }
        self.require_level(level::TENANT_LIMITS).await?;
        self.account_usage(&self.usage().await?, &account).await?;
        if !dry_run {
            let body =
                Body::SuspendAccount(tenant::SuspendAccount { account: account.clone(), is_suspended: suspended });
            self.meta().command(Partition(0), body).await.map_err(meta_error)?;
            self.wait_for_gateways(AskSuspension { account: account.clone(), is_suspended: suspended }).await?;
        }
        Ok(AccountState { account, suspended })
    }
}

impl AdminCall {
    async fn wait_for_gateways(&self, ask: AskSuspension) -> ApiResult<()> {
        let clock = self.meta().platform().clock();
        let deadline = clock.now() + PATIENCE;
        while !self.meta().query(ask::IsInForce(ask.clone())).await.map_err(meta_error)? {
            if clock.now() >= deadline {
                return Err(ApiError::unavailable(
                    "the change is stored, but not every node has confirmed it; see bixi status, and repeat it",
                ));
            }
            clock.sleep(POLL).await;
        }
        Ok(())
    }
}
