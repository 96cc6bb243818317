<?php // The steps of steps.go, with phpredis.
[$holder, $rival] = [new Redis(), new Redis()];
$holder->connect($argv[1]);
$rival->connect($argv[2]);
function say($step, $result) { echo "phpredis $step: ", json_encode($result), "\n"; }
function release($client, $value) { return $client->eval(getenv('RELEASE'), ['k', $value], 1); }

say('lock', $holder->set('k', 'mine', ['nx', 'ex' => 2]));
say('lock while busy', [$rival->setnx('k', 'other'), $rival->getLastError()]);
say('release by another', release($rival, 'other'));
say('release', release($holder, 'mine'));
say('lock by the rival', $rival->set('k', 'other', ['nx', 'px' => 300]));
usleep(600_000);
say('release after expiry', release($rival, 'other'));
