// nginx in front of a cluster, with the configuration that docs/http.md recommends.
import { spawn } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { sleep } from './watch.mjs'

/** Starts nginx on ports of 127.0.0.1, with an empty page at /. It ends with this process. */
export async function startNginx(cluster, ports) {
  const documented = readFileSync(new URL('../../docs/http.md', import.meta.url), 'utf8').match(/```nginx\n(.*?)```/s)[1]
  const site = `${ports.map(port => `listen 127.0.0.1:${port};`).join(' ')}
    location = / { default_type text/html; return 200 "<!doctype html><title>baton</title>"; }`
  const file = join(cluster.dir, 'nginx.conf')
  writeFileSync(file, `daemon off; master_process off; pid nginx.pid; error_log stderr crit;
    events {}
    http {
      access_log off;
      ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(name => `${name}_temp_path nginx-${name};`).join(' ')}
      ${documented.replace(/10\.0\.0\.(\d):7400/g, (_, i) => '127.0.0.1:' + cluster.nodes[i - 1].port).replace('…', site)}
    }`)
  const nginx = spawn('nginx', ['-p', cluster.dir, '-c', file], { stdio: 'inherit', env: { PATH: process.env.PATH + ':/usr/sbin' } })
  process.once('exit', () => nginx.kill('SIGKILL'))
  while (!await fetch(`http://127.0.0.1:${ports[0]}/`).then(() => true, () => false)) {
    if (nginx.exitCode !== null) throw new Error('nginx has exited')
    await sleep(20)
  }
}
