# What OpenShift's security context constraint `restricted-v2` does with the pods of a namespace, which has the range
# 1000680000 to 1000689999: pods get the first user and group, others than those of the range are refused.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: assigns-users-NAMESPACE}
spec:
  reinvocationPolicy: Never
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: NAMESPACE}}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  mutations:
    - patchType: ApplyConfiguration
      applyConfiguration:
        expression: >-
          Object{spec: Object.spec{securityContext: Object.spec.securityContext{
            runAsNonRoot: true,
            runAsUser: has(object.spec.securityContext.runAsUser) ? object.spec.securityContext.runAsUser : 1000680000,
            fsGroup: has(object.spec.securityContext.fsGroup) ? object.spec.securityContext.fsGroup : 1000680000,
            seccompProfile: Object.spec.securityContext.seccompProfile{type: "RuntimeDefault"}
          }}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: assigns-users-NAMESPACE}
spec: {policyName: assigns-users-NAMESPACE}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: assigns-users-NAMESPACE}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: NAMESPACE}}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  variables:
    - {name: pod, expression: object.spec.securityContext}
    - name: containers
      expression: "object.spec.containers + (has(object.spec.initContainers) ? object.spec.initContainers : [])"
  validations:
    - expression: >-
        variables.pod.runAsUser >= 1000680000 && variables.pod.runAsUser < 1000690000 &&
        variables.pod.fsGroup >= 1000680000 && variables.pod.fsGroup < 1000690000 &&
        variables.containers.all(c, !has(c.securityContext) || !has(c.securityContext.runAsUser) ||
          (c.securityContext.runAsUser >= 1000680000 && c.securityContext.runAsUser < 1000690000))
      message: >-
        unable to validate against any security context constraint: users and groups must be in the range
        1000680000 to 1000689999
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: assigns-users-NAMESPACE}
spec: {policyName: assigns-users-NAMESPACE, validationActions: [Deny]}
