//! The error codes of launch templates, instance types and images.

use serde::{Deserialize, Serialize};

use super::Exception;

/// See [`Self::name`] for AWS's spelling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AWS documents them")]
pub enum Ec2Error {
    TemplateIdNotFound,
    TemplateNameNotFound,
    TemplateVersionNotFound,
    TemplateNameExists,
    TemplateNameMalformed,
    UserDataMalformed,
    IdempotentParameterMismatch,
    InstanceTypeNotFound,
    ImageNotFound,
}

// === impl Ec2Error ===

impl Ec2Error {
    /// The code that clients see.
    pub const fn name(self) -> &'static str {
        match self {
            Self::TemplateIdNotFound => "InvalidLaunchTemplateId.NotFound",
            Self::TemplateNameNotFound => "InvalidLaunchTemplateName.NotFoundException",
            Self::TemplateVersionNotFound => "InvalidLaunchTemplateId.VersionNotFound",
            Self::TemplateNameExists => "InvalidLaunchTemplateName.AlreadyExistsException",
            Self::TemplateNameMalformed => "InvalidLaunchTemplateName.MalformedException",
            Self::UserDataMalformed => "InvalidUserData.Malformed",
            Self::IdempotentParameterMismatch => "IdempotentParameterMismatch",
            Self::InstanceTypeNotFound => "InvalidInstanceType",
            Self::ImageNotFound => "InvalidAMIID.NotFound",
        }
    }
}

impl From<Ec2Error> for Exception {
    fn from(error: Ec2Error) -> Self {
        Self::Ec2(error)
    }
}
