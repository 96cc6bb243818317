# The fixtures of programs_test.go. Usage: bash programs.sh PROGRAM STEP, in the directory of one host.
#
#   prepare   creates the files of the program
#   serve     runs outside the lock until it is killed, as a client or as a remote server
#   reloaded  waits for the end of a reload
#   clean     succeeds if the program has finished all work that it had begun
#
# Each program appends lines to the file "writes", which begin with the time in seconds.
set -eu

prepare() { :; }
serve() { :; }
reloaded() { :; }
clean() { [ "$(grep -c began writes)" = "$(grep -c finished writes)" ]; }

python_work() {
	cat <<-'END'
		import time
		def write(what):
		    with open("writes", "a") as f: print(time.time(), what, file=f)
		def work():
		    write("began")
		    for _ in range(30): time.sleep(0.05); write("works")
		    write("finished")
	END
}

shell_job() {
	printf '#!/bin/sh\nwhile date +%%s.%%N >>writes; do sleep 0.05; done\n' >job
	chmod +x job
}

database() {
	[ -d ../../database ] || initdb -N -A trust --locale C ../../database
	cp -a ../../database data
	cat >>data/postgresql.conf <<-END
		listen_addresses = ''
		unix_socket_directories = '@sockets'
		fsync = off
		shared_buffers = 1MB
		dynamic_shared_memory_type = mmap
	END
	cat >migrate.sql <<-'END'
		do $$ begin loop
			copy (select extract(epoch from clock_timestamp())) to program 'cat >>../writes';
			perform pg_sleep(0.05);
		end loop; end $$
	END
}

case $1 in
celery)
	prepare() {
		mkdir queue
		{ python_work; cat; } >tasks.py <<-'END'
			import celery.signals
			app = celery.Celery(broker="filesystem://")
			app.conf.update(worker_concurrency=1, worker_enable_remote_control=False,
			    broker_transport_options={"data_folder_in": "queue", "data_folder_out": "queue", "polling_interval": 0.1})
			task = app.task(work)
			celery.signals.worker_ready.connect(lambda **_: write("ready"), weak=False)
		END
		/usr/bin/python3 -c 'import tasks; [tasks.task.delay() for _ in range(60)]'
	}
	# Celery ignores SIGTERM while it restarts, also without dmutex.
	reloaded() { until [ "$(grep -c ready writes)" = 2 ]; do sleep 0.1; done; }
	;;
gunicorn)
	prepare() { { python_work; echo 'def app(_, start): work(); start("200 OK", []); return []'; } >app.py; }
	serve() { while :; do curl --noproxy '*' -s 127.0.0.1:8000 || sleep 0.05; done; }
	;;
nginx)
	prepare() {
		head -c 200k /dev/zero >large
		cat >nginx.conf <<-'END'
			user root; pid nginx.pid; error_log stderr; events {}
			http { log_format time $msec; access_log writes time; server { listen 127.0.0.1:8000; root .; limit_rate 100k; } }
		END
	}
	serve() {
		while :; do curl --noproxy '*' -sI 127.0.0.1:8000/large || true; sleep 0.05; done &
		while :; do curl --noproxy '*' -s -o /dev/null 127.0.0.1:8000/large || { echo $? >>errors; sleep 0.02; }; done
	}
	clean() { ! grep -sx 18 errors; } # curl has received only a part of the file.
	;;
postgres)
	prepare() { database; }
	serve() { while :; do psql -f migrate.sql || true; sleep 0.05; done; }
	clean() { pg_controldata data | grep 'state: *shut down'; }
	;;
psql)
	prepare() { database; }
	serve() { exec postgres -D data; }
	;;
ssh)
	prepare() {
		shell_job
		mkdir -p /run/sshd
		ssh-keygen -qt ed25519 -N '' -f key
		cat >ssh <<-'END'
			#!/bin/sh
			exec /usr/bin/ssh -F none -i key -o HostName=127.0.0.1 -o StrictHostKeyChecking=no -o UserKnownHostsFile=known "$@"
		END
		chmod +x ssh
	}
	serve() {
		exec /usr/sbin/sshd -Def /dev/null -h "$PWD/key" -o ListenAddress=127.0.0.1 -o StrictModes=no -o PidFile=none \
			-o "AuthorizedKeysFile=$PWD/key.pub" -o "ForceCommand=cd $PWD && exec \$SSH_ORIGINAL_COMMAND"
	}
	;;
sudo)
	prepare() { shell_job; }
	;;
address)
	prepare() {
		ip address flush to 192.0.2.9/32 # The previous test has used the same hosts.
		printf '#!/bin/sh\nexec sleep 999\n' >service
		chmod +x service
	}
	serve() { while sleep 0.05; do ip address | grep -q 192.0.2.9 && date +%s.%N >>writes; done; }
	;;
esac
"$2"
