//! Whether a region holds anything.

use super::State;

impl State {
    /// Returns whether the region can be deleted: it has no resources and no record of any task definition family.
    /// Those records must be kept, because revision numbers must not be reused.
    pub(crate) fn is_vacant(&self) -> bool {
        // Destructure without `..`, so that adding a table is a compile error until it is handled here. Otherwise the
        // new table's data could be dropped with the region.
        let Self {
            clusters,
            quotas,
            quarantine,
            families,
            instances,
            capacity_providers,
            account_settings,
            parameters,
            secrets,
            security_groups,
            log_groups,
            log_policies,
            elb,
            gateways,
            certificates,
            discovery,
            autoscaling,
            cloudwatch,
            codedeploy,
            volumes,
            ecr,
            asg,
            stacks,
            launch_templates,
            vpcs,
            daemons,
            events,
            schedules,
            sns,
            guardduty,
            placeholders,
            projects,
            ingress,
            // The following tables need no check. Their entries either belong to a cluster or task definition family
            // (checked above), or only describe past resources.
            task_definitions: _,
            services: _,
            tasks: _,
            protections: _,
            kept_room: _,
            ended_at: _,
            history: _,
            // These fields are metadata, and hold no resources.
            revision: _,
            restored_at: _,
            grace: _,
            scope: _,
            region: _,
            index: _,
        } = self;
        clusters.is_empty()
            && quotas.is_empty()
            && quarantine.is_empty()
            && families.is_empty()
            && instances.is_empty()
            && capacity_providers.is_empty()
            && account_settings.is_empty()
            && parameters.is_empty()
            && secrets.is_empty()
            && security_groups.is_empty()
            && log_groups.is_empty()
            && log_policies.is_empty()
            && elb.is_empty()
            && gateways.is_empty()
            && certificates.is_empty()
            && discovery.is_empty()
            && autoscaling.is_empty()
            && cloudwatch.is_empty()
            && codedeploy.is_empty()
            && volumes.is_empty()
            && ecr.is_empty()
            && asg.is_empty()
            && stacks.is_empty()
            && launch_templates.is_empty()
            && !vpcs.has_resources()
            && daemons.is_empty()
            && events.is_empty()
            && schedules.is_empty()
            && sns.is_empty()
            && guardduty.is_empty()
            && placeholders.is_empty()
            && projects.is_empty()
            && *ingress.settings == Default::default()
    }
}
