//! Handlers for storage classes.

use admin_api::classes::{Class, ClassList, ListClasses, SetClass};
use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use proto::operations::Body;
use proto::rows::{ClusterRow, DeviceClass};
use proto::{class, level};
use types::ids::Partition;
use types::redundancy::Redundancy;

use super::AdminCall;
use super::disks::device_class_named;
use super::errors::{meta_error, object_error};

impl Handle<ListClasses> for AdminCall {
    async fn handle(&self, _: ListClasses) -> ApiResult<ClassList> {
        let cluster = self.objects().cluster().await.map_err(object_error)?;
        let describe = |(number, name)| {
            let own = class::redundancy(&cluster, name).map(|(_, redundancy)| redundancy);
            described(&cluster, name, own, class::device(&cluster.classes, number))
        };
        Ok(ClassList { schema: 1, classes: (0..).zip(class::NAMES).map(describe).collect() })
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
        let cluster = self.objects().cluster().await.map_err(object_error)?;
        let (redundancy, device) = match (redundancy, &request.devices) {
            (None, None) => (None, DeviceClass::Unknown),
            (Some(_), None) => (redundancy, class::device(&cluster.classes, number)),
            (_, Some(devices)) => {
                let before = class::redundancy(&cluster, &name).map(|(_, own)| own).or(cluster.redundancy.policy());
                (redundancy.or(before), device_class_named(devices, "any")?)
            }
        };
        if device != DeviceClass::Unknown {
            self.objects().needs_level(level::DEVICE_CLASSES, "device classes").await.map_err(object_error)?;
        }
        if !request.dry_run {
            let body = class::SetClass { class: number, redundancy: redundancy.map(Into::into), device: device.into() };
            self.meta().command(Partition(0), Body::SetClass(body)).await.map_err(meta_error)?;
        }
        Ok(described(&cluster, &name, redundancy, device))
    }
}

fn described(cluster: &ClusterRow, name: &str, own: Option<Redundancy>, device: DeviceClass) -> Class {
    let redundancy = own.or(cluster.redundancy.policy()).map(|policy| policy.to_string()).unwrap_or_default();
    Class { name: name.to_owned(), redundancy, is_set: own.is_some(), devices: device.name().map(str::to_owned) }
}
