//! Handlers for storage classes.

use admin_api::classes::{Class, ClassList, ListClasses, SetClass};
use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use proto::operations::Body;
use proto::rows::ClusterRow;
use proto::{class, level};
use types::ids::Partition;
use types::redundancy::Redundancy;

use super::AdminCall;
use super::errors::{meta_error, object_error};

impl Handle<ListClasses> for AdminCall {
    async fn handle(&self, _: ListClasses) -> ApiResult<ClassList> {
        let cluster = self.objects().cluster().await.map_err(object_error)?;
        let own = |name| class::redundancy(&cluster, name).map(|(_, redundancy)| redundancy);
        Ok(ClassList { schema: 1, classes: class::NAMES.map(|name| described(&cluster, name, own(name))).into() })
    }
}

impl Handle<SetClass> for AdminCall {
    async fn handle(&self, request: SetClass) -> ApiResult<Class> {
        let name = request.name.to_ascii_uppercase().replace('-', "_");
        let Some(number @ 1..) = class::number(&name) else {
            let names = class::NAMES[1..].join(", ");
            return Err(ApiError::invalid(format!(
                "STANDARD has the cluster's redundancy, and clients accept only these other names: {names}"
            )));
        };
        let redundancy = request.redundancy.as_deref().map(str::parse::<Redundancy>).transpose();
        let redundancy = redundancy.map_err(|error| ApiError::invalid(error.to_string()))?;
        self.objects().needs_level(level::S3_SETTINGS, "storage classes").await.map_err(object_error)?;
        if !request.dry_run {
            let body = Body::SetClass(class::SetClass { class: number, redundancy: redundancy.map(Into::into) });
            self.meta().command(Partition(0), body).await.map_err(meta_error)?;
        }
        Ok(described(&self.objects().cluster().await.map_err(object_error)?, &name, redundancy))
    }
}

fn described(cluster: &ClusterRow, name: &str, own: Option<Redundancy>) -> Class {
    let redundancy = own.or(cluster.redundancy.policy()).map(|policy| policy.to_string()).unwrap_or_default();
    Class { name: name.to_owned(), redundancy, is_set: own.is_some() }
}
