name: Save the tools
description: Saves the cache that the action `setup` restores. Call it last, with `always()`, so that a failed job also keeps its tools.
inputs:
  job-status:
    description: The value of `job.status`.
    required: true
runs:
  using: composite
  steps:
    # A saved cache never changes, and a job that has failed may lack some tools. Such a job therefore saves under a longer key,
    # which the next run restores by its prefix, and leaves the exact key to the first job that passes.
    - if: always() && env.MISSING_TOOLS_KEY != ''
      uses: actions/cache/save@v6
      with:
        path: ~/.cache/synod
        key: ${{ env.MISSING_TOOLS_KEY }}${{ inputs.job-status != 'success' && format('-partial-{0}-{1}', github.run_id, github.run_attempt) || '' }}
